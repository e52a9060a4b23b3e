"""The `chronik` fixture. pytest finds it through the wheel's entry point."""

import pytest

from . import start


def pytest_configure(config):
    config.addinivalue_line("markers", "chronik(nodes=None, like=None): options of the chronik fixture")


@pytest.fixture
def chronik(request):
    """A fresh cluster for one test."""
    marker = request.node.get_closest_marker("chronik", pytest.mark.chronik.mark)
    with start(*marker.args, **marker.kwargs) as cluster:
        yield cluster
