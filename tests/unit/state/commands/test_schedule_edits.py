"""The runs of a named schedule follow it to a new queue, and the schedules of earlier releases get today's rules."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.commands.named_schedules import rerouting
from raftsched.state.results import Replayed, SchedulesChanged
from raftsched.state.rules.executions import unfinished
from raftsched.store import keys
from tests.unit.state.support.machines import SNOOZED, Node
from tests.unit.state.support.named_schedules import MINUTELY, change_command, date, fire_for
from tests.unit.state.support.sealed import SealedNode

MINUTE_MS, DAY_MS = 60_000, 86_400_000


@pytest.fixture
def earlier(tmp_path: Path) -> SealedNode:
    return SealedNode(tmp_path, level=7)


def save(node: Node, name: str = "a", *, saved_by: int | None = None, **job: Any) -> None:
    change = {"name": name, "save": job, "saved_by_execution_id": saved_by}
    (outcome,) = node.want(SchedulesChanged, change_command(node.now_ms, change)).outcomes
    assert outcome.error is None


def ready(node: Node) -> dict[str, int]:
    return {queue: count for queue, count in node.machine.ready_by_queue.items() if count}


def snooze(node: Node, token: int) -> None:
    node.do(command_pb2.Fail(failures=[{"execution": 1, "token": token, "snooze": True, "retry_after_ms": 5}]))


def lose(node: Node, _token: int) -> None:
    node.advance(11 * MINUTE_MS)
    node.tick()


ENDINGS: dict[str, Callable[[Node, int], object]] = {
    "retry": lambda node, token: node.fail(token, [1]),
    "snooze": snooze,
    "release": lambda node, token: node.release(token, [1]),
    "lost lease": lose,
}


@pytest.mark.parametrize("ending", ENDINGS)
@pytest.mark.parametrize("moves_first", [False, True], ids=["while it waits", "while it is leased"])
def test_a_run_follows_its_schedule_although_the_old_queue_has_a_worker(
    node: Node, ending: str, moves_first: bool
) -> None:
    save(node, **MINUTELY)
    fire_for(node, 1)
    node.open_session(ttl_ms=DAY_MS)
    token = node.lease(node.open_session(ttl_ms=10 * MINUTE_MS)).token
    steps: list[Callable[[], object]] = [
        lambda: ENDINGS[ending](node, token),
        lambda: save(node, queue="new", **MINUTELY),
    ]
    for step in reversed(steps) if moves_first else steps:
        step()
    fire_for(node, 1)
    assert ready(node) == {"new": 1}
    assert [*node.lease(node.open_session(), 10, "new").executions] == [1]


def test_a_deferred_run_follows_its_schedule(node: Node) -> None:
    save(node, **MINUTELY)
    session = node.open_session(ttl_ms=DAY_MS)
    fire_for(node, 1)
    node.fail(node.lease(session).token, [1], permanent=True)
    fire_for(node, 1)
    token = node.lease(session).token
    node.want(Replayed, command_pb2.ReplayDeadLetters(executions=keys.pack_id(1)))
    assert node.state_of(3) == SNOOZED
    save(node, queue="new", **MINUTELY)
    assert ready(node) == {}
    node.ack(token, [2])
    assert ready(node) == {"new": 1}
    assert [*node.lease(node.open_session(), 10, "new").executions] == [3]


def test_a_backlog_beyond_one_search_follows_too(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unfinished, "MAX_EXECUTIONS", 3)
    monkeypatch.setattr(rerouting, "SLICE_ROWS", 4)
    save(node, overlap="OVERLAP_POLICY_ALLOW", **MINUTELY)
    fire_for(node, 10)
    save(node, overlap="OVERLAP_POLICY_ALLOW", queue="new", **MINUTELY)
    assert ready(node) == {"default": 7, "new": 3}
    while node.machine.next_deadline_ms() is not None:
        node.tick()
    assert ready(node) == {"new": 10}


def test_the_runs_that_an_earlier_release_has_stranded_move(
    earlier: SealedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rerouting, "SLICE_ROWS", 2)
    for name in "abcde":
        save(earlier, name, **MINUTELY)
    fire_for(earlier, 1)
    earlier.open_session(ttl_ms=DAY_MS)
    for name in "abcde":
        save(earlier, name, queue="new", **MINUTELY)
    assert ready(earlier) == {"default": 5}
    with earlier.converted() as node:
        while node.machine.next_deadline_ms() == 0:
            node.tick()
        assert ready(node) == {"new": 5}


def test_the_search_for_stranded_runs_passes_quickly_over_other_names(
    earlier: SealedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rerouting, "SLICE_ROWS", 2)
    save(earlier, **MINUTELY)
    fire_for(earlier, 1)
    earlier.open_session(ttl_ms=DAY_MS)
    save(earlier, queue="new", **MINUTELY)
    earlier.create(200, names=[f"a-{number}" for number in range(200)], due_ms=earlier.now_ms + DAY_MS)
    with earlier.converted() as node:
        for _ in range(7):
            node.tick()
        assert ready(node) == {"new": 1}
        assert node.machine.next_deadline_ms() != 0


def test_a_course_that_an_earlier_release_has_finished_keeps_its_count(earlier: SealedNode) -> None:
    course = {"overlap": "OVERLAP_POLICY_ALLOW", **MINUTELY}
    for limit in (1, 2):
        save(earlier, max_runs=limit, **course)
        fire_for(earlier, 4)
    with earlier.converted() as node:
        assert len(node.executions_of(1)) == 3
        for limit, total in ((2, 3), (3, 4)):
            save(node, max_runs=limit, **course)
            fire_for(node, 4)
            assert len(node.executions_of(1)) == total


def test_a_date_that_an_earlier_release_has_run_and_forgotten_does_not_run_again(earlier: SealedNode) -> None:
    save(earlier, run_at=date(first_ms := earlier.now_ms))
    earlier.fire()
    leased = earlier.lease(earlier.open_session())
    earlier.ack(leased.token, leased.executions)
    earlier.advance(400 * DAY_MS)
    assert earlier.reclaim_all(age_ms=DAY_MS)
    save(earlier, run_at=date(earlier.now_ms + 9 * DAY_MS))
    with earlier.converted() as node:
        node.advance(DAY_MS)
        for time_ms, expected in ((first_ms, {}), (node.now_ms - MINUTE_MS, {"default": 1})):
            save(node, run_at=date(time_ms))
            node.fire()
            assert ready(node) == expected


def test_a_removal_discards_a_dead_letter_behind_a_run_that_retention_has_removed(node: Node) -> None:
    save(node, **MINUTELY)
    session = node.open_session(ttl_ms=DAY_MS)
    fire_for(node, 1)
    node.fail(node.lease(session).token, [1], permanent=True)
    fire_for(node, 1)
    node.ack(node.lease(session).token, [2])
    node.advance(30_000)
    assert node.reclaim_all(age_ms=1_000)
    assert len(node.table("dead_letters")) == 1
    node.do(change_command(node.now_ms, {"name": "a", "remove": True}))
    assert not node.table("dead_letters")


def test_an_unknown_author_spares_no_retry(node: Node) -> None:
    save(node, run_at=date(node.now_ms))
    fire_for(node, 1)
    node.fail(node.lease(node.open_session(ttl_ms=DAY_MS)).token, [1])
    save(node, saved_by=2**64 - 1, run_at=date(node.now_ms - 1_000))
    fire_for(node, 1)
    assert [*node.lease(node.open_session()).executions] == [2]


@pytest.mark.parametrize(("saved_by", "is_retried"), [(0, False), (1, True), (None, True)])
def test_a_new_date_during_an_attempt_spares_only_its_authors_retry(
    node: Node, saved_by: int | None, is_retried: bool
) -> None:
    save(node, run_at=date(node.now_ms))
    fire_for(node, 1)
    session = node.open_session(ttl_ms=DAY_MS)
    token = node.lease(session).token
    save(node, saved_by=saved_by, run_at=date(node.now_ms + DAY_MS))
    node.fail(token, [1])
    fire_for(node, 1)
    assert [*node.lease(session).executions] == [1] * is_retried
