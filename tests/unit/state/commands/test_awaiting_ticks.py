"""A job that leaves its schedule while awaiting ticks records the past ticks that it had not been assigned yet."""

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.commands import schedules
from raftsched.v1 import execution_pb2
from tests.unit.state.support.firing_paths import on_both_paths
from tests.unit.state.support.machines import MINUTE_MS, START_MS, Node, minutely
from tests.unit.state.support.updates import times, update

pytestmark = on_both_paths


@pytest.mark.parametrize(
    ("is_paused", "how", "reason"),
    [
        (False, "cancel", execution_pb2.SKIP_REASON_CANCELLED),
        (False, "update", execution_pb2.SKIP_REASON_UPDATED),
        (True, "cancel", execution_pb2.SKIP_REASON_PAUSED),
        (True, "update", execution_pb2.SKIP_REASON_PAUSED),
    ],
)
def test_ticks_that_passed_while_the_job_awaited_ticks_are_recorded(
    node: Node, monkeypatch: pytest.MonkeyPatch, is_paused: bool, how: str, reason: int
) -> None:
    monkeypatch.setattr(schedules, "STAMP_AT_ONCE", 0)
    (job,) = node.create(ticks_ms=minutely(1))
    node.advance(MINUTE_MS)
    node.fire()
    if is_paused:
        node.do(command_pb2.PauseJob(job=job))
    node.advance(3 * MINUTE_MS + 30_000)
    node.do(command_pb2.ExtendTicks(schedule=1, after_ms=START_MS + MINUTE_MS, ticks_ms=minutely(9, first=2)))
    hourly = update(node, job, reschedule=True, every_ms=60 * MINUTE_MS)
    node.do(command_pb2.CancelJob(job=job) if how == "cancel" else hourly)
    assert times(node, job) == minutely(1)
    assert node.skipped(job) == [(START_MS + 2 * MINUTE_MS, START_MS + 4 * MINUTE_MS, 3, reason)]
    node.check()


def test_the_last_tick_of_a_table_that_has_run_out_is_recorded(node: Node) -> None:
    (job,) = node.create(ticks_ms=minutely(3))
    node.advance(3 * MINUTE_MS + 30_000)
    node.do(update(node, job, reschedule=True, every_ms=60 * MINUTE_MS))
    assert [(count, reason) for _, _, count, reason in node.skipped(job)] == [
        (2, execution_pb2.SKIP_REASON_CATCH_UP),
        (1, execution_pb2.SKIP_REASON_UPDATED),
    ]
    node.check()
