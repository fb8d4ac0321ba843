"""The suites into which the tests are divided. Each test belongs to exactly one, and CI runs them all.

A test's mark `suite` names its suite. Without the mark, the first suite below that lists its path has it, or else the
short one.
"""

from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cache

import pytest


@dataclass(frozen=True)
class Suite:
    name: str
    about: str
    # Patterns for the beginnings of paths, relative to the repository's root, in which `*` matches any text. `tests`
    # are the suite's files. A change to one of its `inputs` makes `--changed` run the suite.
    tests: tuple[str, ...] = ()
    inputs: tuple[str, ...] = ()


def _package(*parts: str) -> tuple[str, ...]:
    return tuple(f"src/raftsched/{part}" for part in parts)


# All that a node runs.
_SERVER = ("proto/", *_package("model/", "inputs/", "store/", "state/", "raft/", "dispatch/", "node/", "api/"))

SHORT = Suite("short", "lint, types, unit tests, and a few simulations, golden logs and real clusters")
_OTHERS = (
    Suite(
        "long",
        "the unit tests that are slow, or need root or another program",
        inputs=("src/", "proto/", "clients/python/", "docs/", "examples/", "README.md", "tests/shop/"),
    ),
    Suite(
        "benchmarks",
        "the benchmarks at small sizes",
        tests=("tests/*/test_bench_",),
        inputs=("bench/", "docs/benchmark"),
    ),
    Suite(
        "simulations",
        "the simulator and the reference model, with their mutants",
        tests=("tests/sim/", "tests/reference/"),
        inputs=(*_SERVER, *_package("client/worker/")),
    ),
    Suite(
        "upgrades",
        "the nodes, clients, stored data and golden logs of earlier releases",
        tests=("tests/released/",),
        inputs=(*_SERVER, *_package("cli/", "client/", "common/", "outbox/")),
    ),
    Suite(
        "sdks",
        "the SDKs for Go and TypeScript, the Java stubs, and Python's slower conformance tests",
        tests=("tests/conformance/",),
        inputs=("clients/", "proto/", "docs/*-protocol.md", *_package("client/", "dispatch/worker_")),
    ),
    Suite(
        "dashboard",
        "the dashboard in a browser",
        tests=("tests/dashboard/",),
        inputs=("proto/", *_package("dashboard/", "api/http/")),
    ),
    Suite(
        "integrations",
        "Celery, Django, the outbox, web servers, load balancers and Prometheus, on real nodes",
        tests=tuple(
            f"tests/cluster/{name}"
            for name in ("celery/", "test_balancers", "test_django", "test_outbox", "test_prometheus", "test_servers")
        ),
        inputs=(
            *("cluster/", "src/_raftsched_kombu.py", "tests/shop/"),
            *_package("celery/", "django/", "outbox/", "client/", "api/broadcasts/", "api/metrics/"),
        ),
    ),
    Suite(
        "packaging",
        "installations, the lowest versions, the image, the chart, the manual's site and the hosted workflows",
        tests=(
            *("tests/artifacts/", "tests/containers/", "tests/unit/test_docs_site.py", "tests/unit/test_package.py"),
            *(f"tests/cluster/test_{name}" for name in ("client_distribution", "install_page", "lowest_versions")),
        ),
        inputs=(
            *(".ci/", ".github/", "clients/python/", "cluster/", "docs/", "*.md"),
            *_package("__init__.py", "__main__.py", "common/installation.py", "pytest_plugin.py"),
        ),
    ),
    Suite(
        "faults",
        "real nodes and workers under crashes, partitions, bad disks, clock jumps and bad input",
        tests=("tests/cluster/", "tests/linearizability/"),
        inputs=(*_SERVER, *_package("cli/", "client/", "common/", "pki/"), "docs/operating/", "examples/"),
    ),
)
SUITES = {suite.name: suite for suite in (SHORT, *_OTHERS)}
# These decide what every test runs with.
INPUTS_OF_ALL = ("pyproject.toml", ".ci/constraints.txt", ".ci/venv", "tests/conftest.py")
# The values of `-m` if the user has given none. pyproject.toml sets the second.
USUAL_MARKS = ("", "not soak")


def matches(path: str, patterns: tuple[str, ...]) -> bool:
    return any(fnmatchcase(path, f"{pattern}*") for pattern in patterns)


def suite_of(item: pytest.Item) -> Suite:
    if mark := item.get_closest_marker("suite"):
        if (name := mark.args[0]) not in SUITES:
            raise pytest.UsageError(f"{item.nodeid} names the suite {name!r}, which is none of {', '.join(SUITES)}")
        return SUITES[name]
    return _suite_of_file(item.nodeid.partition("::")[0])


@cache
def _suite_of_file(path: str) -> Suite:
    return next((suite for suite in _OTHERS if matches(path, suite.tests)), SHORT)
