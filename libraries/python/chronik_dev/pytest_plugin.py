"""The `chronik` fixture, and the evidence of a failed test. pytest finds them through the wheel's entry point."""

import pytest

from . import Cluster, start

_TEST_START = pytest.StashKey[float]()
# The fixtures that are set up, and whose value is a cluster.
_CLUSTERS = pytest.StashKey[dict[pytest.FixtureDef, Cluster]]()


def pytest_configure(config):
    config.addinivalue_line("markers", "chronik(**options): options of chronik_dev.start for the chronik fixture")
    config.stash[_CLUSTERS] = {}


@pytest.fixture
def chronik(request):
    """A fresh cluster for one test, or the cluster of an enclosing `chronik-dev run`."""
    marker = request.node.get_closest_marker("chronik", pytest.mark.chronik.mark)
    with start(*marker.args, **marker.kwargs) as cluster:
        yield cluster


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(fixturedef, request):
    value = yield
    if isinstance(value, Cluster):
        request.config.stash[_CLUSTERS][fixturedef] = value
    return value


def pytest_fixture_post_finalizer(fixturedef, request):
    request.config.stash[_CLUSTERS].pop(fixturedef, None)


# As the outermost wrapper, it sees that an expected failure does not count as failed.
@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item, call):
    report = yield
    # A plugin may run a failed test again.
    if call.when == "setup":
        item.stash[_TEST_START] = call.start
    since = item.stash.get(_TEST_START, call.start)
    if report.failed:
        for cluster in _clusters(item):
            _add_section(report, cluster.evidence(since, _base_directory(item.config)))
    return report


def _clusters(item):
    """The open clusters of the test's fixtures, each once."""
    names = getattr(item, "fixturenames", [])
    fixtures = item.config.stash[_CLUSTERS]
    return dict.fromkeys(cluster for fixture, cluster in fixtures.items() if fixture.argname in names)


def _base_directory(config):
    """The parent of each `tmp_path`. pytest keeps it for three runs, and has no public way to it from a hook."""
    factory = getattr(config, "_tmp_path_factory", None)
    return factory and factory.getbasetemp()


def _add_section(report, text):
    # A section of the traceback is also in the file of --junitxml.
    if hasattr(report.longrepr, "addsection"):
        report.longrepr.addsection("chronik-dev", text)
    else:
        report.sections.append(("chronik-dev", text))
