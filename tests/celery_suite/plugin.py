"""The pytest plugin inside Celery's suite. It gives every test a worker, and reports each outcome as a line of JSON."""

import importlib
import json
import os
from collections.abc import Generator

import pytest

from tests.celery_suite.outcomes import OUTCOMES_VARIABLE, Outcome

if os.environ["TEST_BROKER"].startswith("raftsched:"):
    # The suite sets only `broker_url`. This import registers the URL's scheme with kombu.
    importlib.import_module("raftsched.celery.transport")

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
