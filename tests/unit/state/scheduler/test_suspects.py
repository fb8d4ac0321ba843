"""An execution that crashes its worker becomes a dead letter, and no innocent execution does."""

from collections import Counter
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Leased
from raftsched.state.scheduler.suspects import LONG_RUN_MS
from tests.unit.state.support.machines import CANCELLED, DEAD_LETTER, LEASED, QUEUE, SUCCEEDED, Node, cancel_command
from tests.unit.state.support.workers import TTL_MS, crash, crash_with_all


def fill(node: Node, session: int, slots: int) -> list[Leased]:
    blocks = []
    while (leased := node.lease(session, slots)).executions:
        blocks.append(leased)
        slots -= len(leased.executions)
    return blocks


def work_off(node: Node, culprits: set[int], workers: int, slots: int) -> tuple[Counter[int], int]:
    """Runs all jobs; a worker that leases a culprit finishes nothing.

    Returns each job's runs, and the number of rounds.
    """
    runs: Counter[int] = Counter()
    for rounds in range(500):
        while node.table("due"):
            node.advance(1_000)
            node.fire()
        if not node.machine.ready_by_queue[QUEUE]:
            return runs, rounds
        for blocks in [fill(node, node.open_session(), slots) for _ in range(workers)]:
            jobs = [job for block in blocks for job in block.jobs]
            runs.update(jobs)
            for block in blocks if culprits.isdisjoint(jobs) else ():
                node.ack(block.token, block.executions)
        crash(node)
    raise AssertionError("the jobs do not come to an end")


@pytest.mark.suite("long")
@pytest.mark.parametrize(
    ("jobs", "culprits", "workers", "slots", "settings", "most_rounds"),
    [
        (1, {1}, 1, 100, {}, 5),
        (11, {1}, 1, 100, {}, 10),
        (11, {11}, 1, 100, {"run_timeout_ms": 2_000}, 10),
        (3_000, {2_130}, 1, 4_096, {}, 50),
        (300, {5, 6, 7, 150, 299}, 1, 100, {}, 80),
        (300, set(range(1, 300, 7)), 5, 20, {}, 100),
    ],
)
def test_only_culprits_become_dead_letters_after_at_most_six_runs(
    node: Node, *, jobs: int, culprits: set[int], workers: int, slots: int, settings: dict[str, Any], most_rounds: int
) -> None:
    created = node.create(jobs, max_attempts=1, **settings)
    runs, rounds = work_off(node, culprits, workers, slots)
    ends = {job: node.executions_of(job)[0] for job in created}
    assert {job: row.status for job, row in ends.items() if row.status != SUCCEEDED} == dict.fromkeys(
        culprits, DEAD_LETTER
    )
    assert all("ran nothing else" in ends[job].error and ends[job].lost_leases == runs[job] for job in culprits)
    assert max(runs.values()) <= 6
    assert rounds <= most_rounds
    assert not node.machine.has_suspects()


def test_no_other_execution_is_blamed_when_the_culprit_times_out_first(node: Node) -> None:
    (culprit,) = node.create(run_timeout_ms=2_000, max_attempts=12)
    (bystander,) = node.create(max_attempts=1)
    work_off(node, {culprit}, 1, 100)
    assert [node.executions_of(job)[0].status for job in (culprit, bystander)] == [DEAD_LETTER, SUCCEEDED]


@pytest.mark.parametrize("rewinds", [False, True])
def test_a_last_attempt_times_out_once_its_worker_proves_alive(node: Node, rewinds: bool) -> None:
    session = node.open_session()
    node.run(session, 2, run_timeout_ms=2_000, max_attempts=1)
    node.advance(2_000)
    node.tick()
    assert node.state_of(1) == LEASED
    if rewinds:
        node.rewind(3_600_000)
        node.tick()
    node.confirm_running()
    node.advance(500)
    node.tick()
    assert (node.state_of(1), node.execution(1).error) == (DEAD_LETTER, "run timeout of 2000 ms exceeded")


def test_one_crash_slows_nothing_and_after_two_other_work_runs_with_the_suspects(node: Node) -> None:
    node.create(1_000)
    node.fire()
    crash_with_all(node, 1)
    assert len(node.lease(node.open_session()).executions) == 1_000
    crash(node)
    node.create(500)
    node.fire()
    assert [len(block.executions) for block in fill(node, node.open_session(), 1_000)] == [64, 500]


@pytest.mark.parametrize(
    ("loss", "suspected"), [("goodbye", False), ("never arrived", False), ("no leader", False), ("frozen", True)]
)
def test_only_a_worker_that_fell_silent_raises_suspicion(node: Node, loss: str, suspected: bool) -> None:
    node.create()
    node.fire()
    for _ in range(2):
        session = node.open_session()
        node.lease(session)
        node.advance(TTL_MS // 4 if loss == "never arrived" else TTL_MS - 500)
        if loss == "no leader":
            node.do(command_pb2.LeaderStarted())
        if loss != "goodbye":
            node.renew(session, grant_timeout_ms=1_000)
        node.do(command_pb2.CloseSession(session=session))
    assert (node.execution(1).lost_leases, node.machine.has_suspects()) == (2, suspected)


def test_a_suspect_can_be_released_and_cancelled_and_is_cleared_by_a_result(node: Node) -> None:
    node.create(2)
    node.fire()
    crash_with_all(node, 2)
    leased = node.lease(node.open_session())
    node.release(leased.token, [1])
    node.fail(leased.token, [2])
    assert node.machine.has_suspects()
    node.do(cancel_command(1))
    node.advance(5_000)
    node.fire()
    assert (node.state_of(1), node.machine.has_suspects(), node.machine.leasable(QUEUE)) == (CANCELLED, False, 1)


def busy_workers_and_a_lone_suspect(node: Node, workers: int) -> list[Leased]:
    """Sets up workers that are all busy, while execution 1 waits to run alone and more work is ready."""
    node.create()
    node.fire()
    crash_with_all(node, 3)
    node.lease(node.open_session())
    busy = [node.run(node.open_session(ttl_ms=10 * LONG_RUN_MS)) for _ in range(workers)]
    node.advance(TTL_MS)
    node.tick()
    node.create(5)
    node.fire()
    return busy


def test_one_busy_worker_is_reserved_for_the_last_run_and_gets_nothing_else(node: Node) -> None:
    busy = busy_workers_and_a_lone_suspect(node, 2)
    newest = busy[1].session
    assert [node.machine.leasable_from_ms(block.session, QUEUE) for block in busy] == [0, None]
    node.ack(busy[1].token, busy[1].executions)
    node.renew(newest)
    assert node.machine.leasable_from_ms(newest, QUEUE) == 0
    (alone,) = fill(node, newest, 100)
    assert (list(alone.executions), node.machine.leasable_from_ms(newest, QUEUE)) == ([1], None)
    node.ack(alone.token, [1])
    assert len(node.lease(newest).executions) == 5


def test_the_only_worker_is_not_reserved_while_it_has_a_long_run(node: Node) -> None:
    (busy,) = busy_workers_and_a_lone_suspect(node, 1)
    assert node.machine.leasable_from_ms(busy.session, QUEUE) is None
    node.advance(LONG_RUN_MS)
    node.tick()
    assert node.machine.leasable_from_ms(busy.session, QUEUE) == 0
