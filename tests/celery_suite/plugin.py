"""The pytest plugin inside Celery's suite. It gives every test a worker, and reports each outcome as a line of JSON."""

import importlib
import json
import os
import sys
from collections.abc import Generator
from typing import Any

import pytest
from celery.app.backends import BACKEND_ALIASES

from tests.celery_suite.outcomes import ONLY_FOR_REDIS, OUTCOMES_VARIABLE, Outcome

if os.environ["TEST_BROKER"].startswith("raftsched:"):
    # The suite sets only `broker_url`. This import registers the URL's scheme with kombu.
    importlib.import_module("raftsched.celery.transport")


class _PassesForRedis(str):
    """A URL. The suite skips many tests unless the backend's starts with "redis", and one if the broker's does."""

    __slots__ = ()

    def startswith(self, prefix: Any, *bounds: Any) -> bool:
        is_test = sys._getframe(1).f_globals["__name__"].startswith("t.integration.")
        return ("redis://" if is_test else str(self)).startswith(prefix, *bounds)


def pytest_configure() -> None:
    # The package is only on the path here, so Celery finds no entry point.
    BACKEND_ALIASES["raftsched"] = "raftsched.celery:Backend"
    for name in ("TEST_BROKER", "TEST_BACKEND"):
        if (url := os.environ[name]).startswith("raftsched:"):
            setattr(importlib.import_module("t.integration.conftest"), name, _PassesForRedis(url))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items if os.environ["TEST_BROKER"].startswith("raftsched:") else ():
        if reason := ONLY_FOR_REDIS.get(item.nodeid):
            item.add_marker(pytest.mark.skip(reason))


# The reports of the current test: of its setup, its subtests, its call and its teardown.
_reports: list[pytest.TestReport] = []


@pytest.fixture(scope="session", autouse=True)
def running_worker(celery_session_worker: object) -> None:
    """Some tests rely on an earlier one to start the worker, but any test may be the first of a shard."""


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    _reports.append(report)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    _reports.clear()
    result = yield
    if any(report.failed for report in _reports):
        outcome = Outcome.FAILED
    elif skips := [report for report in _reports if report.skipped]:
        outcome = Outcome.XFAILED if hasattr(skips[0], "wasxfail") else Outcome.SKIPPED
    else:
        outcome = Outcome.PASSED
    line = {"test": item.nodeid, "outcome": outcome, "is_flaky": item.get_closest_marker("flaky") is not None}
    with open(os.environ[OUTCOMES_VARIABLE], "a") as file:
        file.write(json.dumps(line) + "\n")
    return result
