"""How a task's final error, its retry and its requeue are reported."""

import pickle
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import pytest
from billiard.einfo import ExceptionInfo
from celery import signals
from celery.exceptions import Reject, Retry

from raftsched.celery.failures import task_failure
from raftsched.celery.helper_process.requeues import pause_ms
from raftsched.celery.internals import Watch
from raftsched.celery.protocol import End, Outcome
from raftsched.model.retry import LAST_ATTEMPT_CLASS


@pytest.mark.parametrize(("error", "counts"), [(OSError(), True), (Reject(), False)])
def test_only_an_ordinary_error_counts_against_its_worker(error: Exception, counts: bool) -> None:
    outcome = task_failure(error, None)
    assert (outcome.end, LAST_ATTEMPT_CLASS in outcome.classes[1:]) == (End.DEAD_LETTER, counts)


def outcome_of(retry: Retry, handled: Exception | None = None) -> Outcome:
    """Takes the retry from a task's process to the main one, as the prefork pool does."""
    task = Mock(throws=(KeyError,))
    try:
        raise retry
    except Retry:
        retry.__context__ = handled
        signals.task_retry.send(task, reason=retry, einfo=(info := ExceptionInfo()))
    info = pickle.loads(pickle.dumps(info))
    return Watch(Mock(task=task), Mock())._outcome_of(info.exception, info)


@pytest.mark.parametrize("cause", [None, "a text", KeyError("listed in throws")])
def test_a_retry_without_an_unexpected_cause_is_no_failure(cause: object) -> None:
    assert outcome_of(Retry(exc=cause, when=5)).end is End.SUCCEEDED
    assert outcome_of(Retry(exc=cause, when=5), OSError("not ready")).end is End.SUCCEEDED


def test_a_retry_is_reported_with_its_cause_and_its_delay() -> None:
    outcome = outcome_of(Retry(exc=OSError("down"), when=600))
    assert (outcome.end, outcome.classes[0], outcome.delay_s) == (End.HANDED_OVER, "OSError", 600)
    assert outcome.text.startswith("OSError: down\n")
    tomorrow = datetime.now(UTC) + timedelta(days=1)
    for eta in (tomorrow, tomorrow.replace(tzinfo=None)):
        assert outcome_of(Retry(exc=OSError(), when=eta)).delay_s == pytest.approx(86_400, abs=600)


def test_the_signal_for_a_cancelled_task_raises_nothing() -> None:
    responses = signals.task_retry.send(Mock(), request=Mock(), einfo=None)
    assert {response for _, response in responses} == {None}


@pytest.mark.parametrize(
    ("payload", "wanted_ms"),
    [(b"", 50), (b'{"headers":{"requeues":3,', 50), (b'{"requeues":1,"h', 100), (b'{\n "requeues": 9000,', 6_400)],
)
def test_the_pause_after_a_requeue_doubles_up_to_a_limit(payload: bytes, wanted_ms: int) -> None:
    assert pause_ms(payload) == wanted_ms
