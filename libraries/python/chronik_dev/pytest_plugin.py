"""The `chronik` fixture. pytest finds it through the wheel's entry point."""

import pytest

from . import start


def pytest_configure(config):
    config.addinivalue_line("markers", "chronik(**options): options of chronik_dev.start for the chronik fixture")


@pytest.fixture
def chronik(request):
    """A fresh cluster for one test, or the cluster of an enclosing `chronik-dev run`."""
    marker = request.node.get_closest_marker("chronik", pytest.mark.chronik.mark)
    with start(*marker.args, **marker.kwargs) as cluster:
        yield cluster
