"""The runs of a named schedule follow it to a new queue, and the schedules of level 7 get the rules of level 8."""

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.commands.named_schedules import rerouting
from raftsched.state.results import Replayed, SchedulesChanged
from raftsched.state.rules.executions import unfinished
from raftsched.store import keys
from tests.unit.state.support.machines import SNOOZED, Node
from tests.unit.state.support.named_schedules import change_command

MINUTE_MS, DAY_MS = 60_000, 86_400_000
MINUTELY = {"interval": {"every": {"seconds": 60}}}


@pytest.fixture
def earlier(tmp_path: Path) -> Iterator[Node]:
    node = Node(tmp_path, level=levels.LEVEL_7)
    with closing(node.machine):
        yield node
        node.check()


def save(node: Node, name: str = "a", *, saved_by: int | None = None, **job: Any) -> None:
    change = {"name": name, "save": job, "saved_by_execution_id": saved_by}
    (outcome,) = node.want(SchedulesChanged, change_command(node.now_ms, change)).outcomes
    assert outcome.error is None


def date(time_ms: int) -> dict[str, int]:
    return {"seconds": time_ms // 1000}


def fire_for(node: Node, minutes: int) -> None:
    for _ in range(minutes):
        node.advance(MINUTE_MS)
        node.fire()


def ready(node: Node) -> dict[str, int]:
    return {queue: count for queue, count in node.machine.ready_by_queue.items() if count}


def raise_level(node: Node) -> None:
    node.do(command_pb2.SetLevel(level=levels.LEVEL_8, release=levels.RELEASE_OF_LEVEL[levels.LEVEL_8]))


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


def test_the_rise_to_level_8_moves_the_stranded_runs(earlier: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rerouting, "SLICE_ROWS", 2)
    for name in "abcde":
        save(earlier, name, **MINUTELY)
    fire_for(earlier, 1)
    earlier.open_session(ttl_ms=DAY_MS)
    for name in "abcde":
        save(earlier, name, queue="new", **MINUTELY)
    assert ready(earlier) == {"default": 5}
    raise_level(earlier)
    while earlier.machine.next_deadline_ms() == 0:
        earlier.tick()
    assert ready(earlier) == {"new": 5}


def test_the_rise_to_level_8_passes_quickly_over_other_names(earlier: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rerouting, "SLICE_ROWS", 2)
    save(earlier, **MINUTELY)
    fire_for(earlier, 1)
    earlier.open_session(ttl_ms=DAY_MS)
    save(earlier, queue="new", **MINUTELY)
    earlier.create(200, names=[f"a-{number}" for number in range(200)], due_ms=earlier.now_ms + DAY_MS)
    raise_level(earlier)
    for _ in range(7):
        earlier.tick()
    assert ready(earlier) == {"new": 1}
    assert earlier.machine.next_deadline_ms() != 0


def test_a_course_that_level_7_has_finished_keeps_its_count(earlier: Node) -> None:
    course = {"overlap": "OVERLAP_POLICY_ALLOW", **MINUTELY}
    for limit, total in ((1, 1), (2, 3)):
        save(earlier, max_runs=limit, **course)
        fire_for(earlier, 4)
        assert len(earlier.executions_of(1)) == total
    raise_level(earlier)
    for limit, total in ((2, 3), (3, 4)):
        save(earlier, max_runs=limit, **course)
        fire_for(earlier, 4)
        assert len(earlier.executions_of(1)) == total


def test_a_date_that_level_7_has_run_and_forgotten_does_not_run_again(earlier: Node) -> None:
    save(earlier, run_at=date(first_ms := earlier.now_ms))
    earlier.fire()
    leased = earlier.lease(earlier.open_session())
    earlier.ack(leased.token, leased.executions)
    earlier.advance(400 * DAY_MS)
    assert earlier.reclaim_all(age_ms=DAY_MS)
    save(earlier, run_at=date(earlier.now_ms + 9 * DAY_MS))
    raise_level(earlier)
    earlier.advance(DAY_MS)
    for time_ms, expected in ((first_ms, {}), (earlier.now_ms - MINUTE_MS, {"default": 1})):
        save(earlier, run_at=date(time_ms))
        earlier.fire()
        assert ready(earlier) == expected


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
