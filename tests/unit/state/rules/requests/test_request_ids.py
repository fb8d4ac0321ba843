"""A command with a request id is applied once, and later duplicates change nothing."""

from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import IdempotencyConflict, InvalidField, JobStateForbids
from raftsched.model.limits import DAY_MS
from raftsched.state.results import CancelNeedsWorker, JobChanged, Repeated
from raftsched.store import rows
from raftsched.store.jobs.etag import etag_of
from raftsched.store.meta import id_gaps
from raftsched.v1 import calendar_pb2, limit_pb2
from tests.unit.state.rules.requests.support import once
from tests.unit.state.support.machines import CANCELLED, MINUTE_MS, START_MS, Node, replayed

QUEUE = limit_pb2.LIMIT_SCOPE_QUEUE


def calendar(*dates: str) -> command_pb2.PutCalendar:
    message = calendar_pb2.Calendar(namespace="default", name="c", dates=dates)
    return command_pb2.PutCalendar(calendar=message.SerializeToString(deterministic=True))


PAUSE, RESUME = command_pb2.PauseJob(job=1), command_pb2.ResumeJob(job=1)


def test_a_late_duplicate_of_a_pause_does_not_pause_again(node: Node) -> None:
    node.create(every_ms=MINUTE_MS)
    assert node.do(once(PAUSE)) == JobChanged(1)
    node.do(once(RESUME, key="other"))
    assert node.do(once(PAUSE)) == Repeated()
    assert node.job(1).state == rows.JOB_WAITING
    assert node.do(once(PAUSE, key="new")) == JobChanged(1)
    assert node.do(once(RESUME, key="other")) == Repeated()
    assert node.job(1).state == rows.JOB_PAUSED


@pytest.mark.parametrize(
    ("operation", "undo"),
    [
        (PAUSE, RESUME),
        (command_pb2.RescheduleJob(job=1, due_ms=START_MS + 5), command_pb2.RescheduleJob(job=1, due_ms=START_MS + 9)),
        (command_pb2.DeleteJob(job=1), None),
        (command_pb2.CancelJob(job=1), command_pb2.DeleteJob(job=1)),
        (
            command_pb2.PutLimit(scope=QUEUE, name="q", concurrency=1),
            command_pb2.PutLimit(scope=QUEUE, name="q", concurrency=2),
        ),
        (
            command_pb2.DeleteLimit(scope=QUEUE, name="q"),
            command_pb2.PutLimit(scope=QUEUE, name="q", concurrency=2),
        ),
        (calendar("2026-12-25"), command_pb2.DeleteCalendar(namespace="default", name="c", replaced=4)),
    ],
    ids=lambda value: type(value).__name__,
)
def test_a_duplicate_does_not_undo_later_changes(node: Node, operation: Any, undo: Any) -> None:
    node.create(due_ms=START_MS + MINUTE_MS)
    node.do(once(operation))
    if undo is not None:
        node.do(undo)
    before = node.dump()
    assert node.do(once(operation)) == Repeated()
    assert node.dump() == before


def test_another_request_with_the_same_key_is_refused_and_changes_nothing(node: Node) -> None:
    node.create(every_ms=MINUTE_MS)
    node.do(once(PAUSE))
    assert node.refused(IdempotencyConflict, once(RESUME, asks=b"b" * 16)).field == "request_id"
    # A request id is scoped to its target, so another job can use the same id.
    node.create(every_ms=MINUTE_MS)
    assert node.do(once(command_pb2.PauseJob(job=2), about="job/2", asks=b"b" * 16)) == JobChanged(2)


def test_a_refused_request_can_be_retried(node: Node) -> None:
    node.create(every_ms=MINUTE_MS)
    node.fire()
    node.lease(node.open_session())
    node.refused(JobStateForbids, once(command_pb2.DeleteJob(job=1)))
    node.advance(20_000)
    node.tick()
    assert node.do(once(command_pb2.DeleteJob(job=1))) == JobChanged(1)


def test_a_cancel_that_needs_its_worker_is_not_yet_recorded_as_applied(node: Node) -> None:
    leased = node.run(node.open_session())
    cancel = command_pb2.CancelExecution(execution=1)
    assert isinstance(node.do(once(cancel)), CancelNeedsWorker)
    cancel.dropped_token = leased.token
    node.do(once(cancel))
    assert node.state_of(1) == CANCELLED
    assert node.do(once(cancel)) == Repeated()


def test_an_update_that_changes_nothing_is_recorded_too(node: Node) -> None:
    node.create(every_ms=MINUTE_MS)
    update = command_pb2.UpdateJob(job=1)
    node.machine.commit()
    before = node.table("jobs")
    wrong = once(update)
    wrong.update_job.etag = "other"
    assert not isinstance(node.do(wrong), JobChanged)
    update.etag = etag(node)
    assert node.do(once(update)) == JobChanged(1)
    assert node.do(once(update)) == Repeated()
    assert node.table("jobs") == before


def etag(node: Node) -> str:
    return etag_of(id_gaps.read(node.machine.view()), node.table("jobs")[0][1], b"", MINUTE_MS)


def test_a_request_id_is_kept_as_long_as_idempotency_keys_on_every_replica(node: Node, tmp_path_factory: Any) -> None:
    node.create(every_ms=MINUTE_MS)
    node.do(once(PAUSE))
    assert len(node.table("idempotency")) == 2
    node.do(once(PAUSE))
    assert len(node.table("idempotency")) == 2
    node.advance(2 * DAY_MS)
    node.reclaim_all(request_id_age_ms=3 * DAY_MS)
    node.do(RESUME)
    assert node.do(once(PAUSE)) == Repeated()
    node.reclaim_all(request_id_age_ms=DAY_MS)
    assert node.table("idempotency") == []
    assert node.do(once(PAUSE)) == JobChanged(1)
    other = replayed(node, tmp_path_factory.mktemp("other"))
    assert other.machine.digest == node.machine.digest


def test_without_a_key_nothing_is_remembered(node: Node) -> None:
    node.create(every_ms=MINUTE_MS)
    for _ in range(2):
        node.do(PAUSE)
        node.do(RESUME)
    assert node.table("idempotency") == []


@pytest.mark.parametrize(
    ("broken", "field"),
    [
        ({"key": ""}, "request_id"),
        ({"key": "k" * 201}, "request_id"),
        ({"about": "a" * 1_001}, "about"),
        ({"asks": b"short"}, "fingerprint"),
    ],
)
def test_a_malformed_request_id_is_refused(node: Node, broken: dict[str, Any], field: str) -> None:
    node.create(every_ms=MINUTE_MS)
    assert node.refused(InvalidField, once(PAUSE, **broken)).field == field
