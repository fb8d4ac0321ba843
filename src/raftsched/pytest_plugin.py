"""The pytest fixture `raftsched_cluster`. pytest loads this plugin on every run, so it imports the package lazily."""

from collections.abc import Iterator
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from raftsched.testing import LocalCluster


def pytest_addoption(parser: pytest.Parser, pluginmanager: pytest.PytestPluginManager) -> None:
    # pytest would recompile a plugin's whole package to rewrite its assertions, which takes seconds in a fresh
    # environment. It has no public way to opt out.
    getattr(getattr(pluginmanager, "rewrite_hook", None), "_must_rewrite", set()).discard("raftsched")
    parser.addini("raftsched_workers", "the workers of the fixture raftsched_cluster, as module:name", type="args")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "raftsched(*workers, now, raise_errors): the arguments of raftsched_cluster")


def pytest_terminal_summary(terminalreporter: "pytest.TerminalReporter") -> None:
    from raftsched.common.installation import warning_about_both

    # A Python warning would fail the runs that treat warnings as errors.
    if warning := warning_about_both():
        terminalreporter.write_line(f"warning: {warning}", yellow=True)


@pytest.fixture
def raftsched_cluster(request: pytest.FixtureRequest) -> Iterator["LocalCluster"]:
    """An empty raftsched cluster in this process, to which all clients connect; see raftsched.testing.LocalCluster."""
    from raftsched.common.installation import obstacle_to_server

    if obstacle := obstacle_to_server():
        pytest.fail(f"The fixture raftsched_cluster {obstacle}", pytrace=False)
    from raftsched.testing import LocalCluster

    workers = [resolve_name(name) for name in request.config.getini("raftsched_workers")]
    settings: dict[str, Any] = {}
    # The test's own marker is applied last, so that it overrides those of its module and class.
    for marker in reversed([*request.node.iter_markers("raftsched")]):
        workers += marker.args
        settings |= marker.kwargs
    with LocalCluster(*workers, **settings) as cluster:
        yield cluster
