"""A job that gets somewhere outlives any ordinary number of killed workers, and a poison job is still caught."""

from collections.abc import Iterable
from itertools import count, cycle, repeat

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import MAX_LOST_LEASES, MAX_LOST_LEASES_IN_ALL
from raftsched.model.losses import HEALTHY_RUN_MS, Losses, LostAttempt
from raftsched.model.suspicion import ALONE, is_suspect
from tests.unit.state.support import remains
from tests.unit.state.support.machines import DEAD_LETTER, PENDING, Node

MANY = MAX_LOST_LEASES + 5


def kill_workers(node: Node, attempts: Iterable[tuple[int, object]]) -> int:
    """Runs a new job on workers that each die after (run time, last progress). Returns how many have died."""
    node.create()
    node.fire()
    for run_ms, progress in attempts:
        if not (leased := node.lease(node.open_session())).executions:
            break
        if progress is not None:
            note = {"token": leased.token, "execution_id": 1, "progress": {"value": str(progress).encode()}}
            node.do(command_pb2.KeepNotes(notes=[note]))
        node.advance(run_ms)
        node.confirm_running()
        node.advance(10_000)
        node.tick()
    return node.execution(1).lost_leases


@pytest.mark.parametrize(
    "attempts",
    [
        [(100, done) for done in range(MANY)],
        [(100, 1 - done / 100) for done in range(MANY)],
        [(100, f'"cursor {done}"') for done in range(MANY)],
        [(HEALTHY_RUN_MS * (1 + number % 3), None) for number in range(MANY)],
    ],
    ids=["count", "countdown", "cursor", "long runs"],
)
def test_healthy_attempts_make_no_suspect_and_no_dead_letter(node: Node, attempts: list[tuple[int, object]]) -> None:
    assert kill_workers(node, attempts) == MANY
    assert node.state_of(1) == PENDING
    assert not is_suspect(node.execution(1).suspicion)
    assert not remains.check(node.machine, deletes=False)


@pytest.mark.parametrize(
    ("run_ms", "reports", "crashes"),
    [(100, [None], 5), (100, ['"loading"'], 5), (100, [90, 99, 95, 93, 97, 91], 6), (5 * HEALTHY_RUN_MS, [None], 12)],
    ids=["silent", "same report", "counts from zero", "leak"],
)
def test_a_poison_job_is_isolated_and_caught(node: Node, run_ms: int, reports: list[object], crashes: int) -> None:
    assert kill_workers(node, zip(repeat(run_ms), cycle(reports))) == crashes
    assert (node.state_of(1), node.execution(1).suspicion) == (DEAD_LETTER, ALONE)


@pytest.mark.suite("long")
def test_progress_that_always_looks_new_has_a_bound(node: Node) -> None:
    assert kill_workers(node, zip(repeat(100), count())) == MAX_LOST_LEASES_IN_ALL


def test_a_longer_journal_is_progress() -> None:
    losses = Losses(journal_length=3)
    assert [losses.after(LostAttempt(0, None, length), 2)[1] for length in (3, 4)] == [False, True]


def test_a_suspect_that_runs_for_long_shares_its_worker_again(node: Node) -> None:
    kill_workers(node, [(100, None)] * 4)
    session = node.lease(node.open_session()).session
    node.create()
    node.fire()
    for by_ms in (HEALTHY_RUN_MS - 1, 1):
        assert not node.lease(session).executions
        node.advance(by_ms)
        node.confirm_running()
    assert node.lease(session).executions
