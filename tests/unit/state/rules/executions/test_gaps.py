"""Histories with gaps, where retention has kept old dead letters and deleted newer executions."""

import random

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import DAY_MS
from raftsched.state.commands import delete as deleting
from raftsched.state.queries.occurrences import OccurrencePosition, list_occurrences
from raftsched.state.queries.search import executions as search
from raftsched.state.results import JobCancelled, Replayed
from raftsched.store import id_columns, keys
from raftsched.store.environment import TABLE_NAMES
from raftsched.v1 import job_pb2
from raftsched.v1.execution_pb2 import ExecutionFilter
from tests.unit.state.support.machines import CANCELLED, DEAD_LETTER, MINUTE_MS, NOT_OF_JOBS, Node, minutely
from tests.unit.state.support.searches import all_pages

ALLOW = job_pb2.OVERLAP_POLICY_ALLOW
TICKS = minutely(5_000)


@pytest.fixture
def session(node: Node) -> int:
    return node.open_session(ttl_ms=80_000_000)


def run(node: Node, session: int, ends: str) -> None:
    """Runs one execution per character of `ends`: s succeeds, d is a dead letter, t is a triggered dead letter."""
    for end in ends:
        node.advance(MINUTE_MS)
        node.fire()
        leased = node.lease(session)
        if end == "t":
            node.ack(leased.token, leased.executions, node.now_ms, node.now_ms)
            node.do(command_pb2.TriggerJob(job=1, payload=b"own"))
            leased = node.lease(session)
        if end == "s":
            node.ack(leased.token, leased.executions, node.now_ms, node.now_ms)
        else:
            node.fail(leased.token, leased.executions, permanent=True)


def kept(node: Node) -> list[int]:
    return [keys.unpack_id(key) for key, _ in node.table("executions")]


def gaps(node: Node) -> dict[int, int]:
    return {
        keys.unpack_id(key[9:]): keys.unpack_id(value)
        for key, value in node.table("extras")
        if key[8] == keys.EXTRA_GAP
    }


def listed(node: Node, job: int = 1, limit: int = 1_000) -> list[int]:
    node.machine.commit()
    view, wanted = node.machine.view(), ExecutionFilter(job_id=job)
    return all_pages(lambda link: search.of_job(view, wanted, link), node.job(job).last_execution, limit)


def left(node: Node) -> set[str]:
    """Returns the tables that still have rows belonging to jobs."""
    tables = {name for name in TABLE_NAMES if name not in NOT_OF_JOBS and node.table(name)}
    if not any(key[0] == keys.DELETION for key, _ in node.table("deadlines")):
        tables.discard("deadlines")
    return tables


def delete_all(node: Node, job: int = 1) -> None:
    node.do(command_pb2.DeleteJob(job=job))
    for _ in range(50):
        node.tick()


@pytest.mark.parametrize("ends", ["dss", "sdssdsss", "ddsstssdts", "tststs"])
@pytest.mark.parametrize("step", [1, 2, 500])
def test_a_deletion_continues_behind_every_gap(
    node: Node, session: int, monkeypatch: pytest.MonkeyPatch, ends: str, step: int
) -> None:
    monkeypatch.setattr(deleting, "SLICE_ROWS", step)
    node.create(ticks_ms=TICKS, max_attempts=5, names=["n"])
    run(node, session, ends)
    node.reclaim_all(executions=1)
    assert gaps(node)
    assert len(kept(node)) <= 1 + sum(end in "dt" for end in ends)
    delete_all(node)
    # Retention has left the tombstones, which expire by age.
    assert left(node) == {"tombstones"}
    assert node.machine.counters.dead_letters == 0


def test_dead_letters_behind_gaps_are_listed_with_their_job(node: Node, session: int) -> None:
    node.create(ticks_ms=TICKS, max_attempts=1)
    run(node, session, "sdsssddsssds")
    node.reclaim_all(executions=2)
    assert kept(node) == [2, 6, 7, 11, 12]
    assert gaps(node) == {5: 2, 10: 7}
    for limit in (1, 2, 3, 1_000):
        assert listed(node, limit=limit) == [12, 11, 7, 6, 2]
    with node.store.read() as view:
        page = list_occurrences(view, 1, start_ms=0, position=OccurrencePosition(keys.MAX_MS, 12), limit=100)
    assert [item.execution.id for item in page.items if item.execution] == [12, 11, 7, 6, 2]


def test_a_gap_grows_and_closes_without_leaving_rows(node: Node, session: int) -> None:
    node.create(ticks_ms=TICKS, max_attempts=1)
    run(node, session, "dssss")
    for _ in range(5):
        run(node, session, "s")
        node.reclaim_all(executions=2)
        assert len(gaps(node)) == 1
        assert listed(node)[-1] == 1
    node.want(Replayed, command_pb2.ReplayDeadLetters(executions=id_columns.pack_ids([1])))
    run(node, session, "ss")
    node.reclaim_all(executions=2)
    run(node, session, "s")
    node.reclaim_all(executions=2)
    assert gaps(node) == {}
    assert 1 not in kept(node)


@pytest.mark.suite("long")
def test_dead_letters_deleted_in_any_order_leave_no_gap_rows(node: Node, session: int) -> None:
    rng = random.Random(7)
    node.create(ticks_ms=TICKS, max_attempts=1, overlap=ALLOW)
    run(node, session, "dsss" * 12)
    node.reclaim_all(executions=1)
    letters = [number for number in kept(node) if node.state_of(number) == DEAD_LETTER]
    assert len(letters) == 12
    rng.shuffle(letters)
    for letter in letters:
        node.want(Replayed, command_pb2.ReplayDeadLetters(executions=id_columns.pack_ids([letter])))
        run(node, session, "ss")
        node.reclaim_all(executions=1)
        assert listed(node) == sorted(kept(node), reverse=True)
    run(node, session, "s")
    node.reclaim_all(executions=1)
    assert (len(kept(node)), gaps(node)) == (1, {})


def test_a_cancelled_job_stays_as_long_as_a_dead_letter_behind_a_gap(node: Node, session: int) -> None:
    """Otherwise the dead letter could no longer be deleted."""
    node.create(ticks_ms=TICKS, max_attempts=1)
    run(node, session, "dsss")
    node.reclaim_all(executions=1)
    assert kept(node) == [1, 4]
    node.want(JobCancelled, command_pb2.CancelJob(job=1))
    node.advance(31 * DAY_MS)
    node.reclaim_all(age_ms=DAY_MS)
    assert kept(node) == [1, 4]
    delete_all(node)
    assert left(node) == set()


@pytest.mark.parametrize("ends", ["dss", "ddsss", "dsdss"])
def test_a_cancelled_job_with_only_dead_letters_is_deleted_with_the_newest(node: Node, session: int, ends: str) -> None:
    node.create(ticks_ms=TICKS, max_attempts=1, names=["n"], payloads=[b"p"])
    run(node, session, ends)
    node.do(command_pb2.PauseJob(job=1))
    node.advance(31 * DAY_MS)
    node.reclaim_all(age_ms=DAY_MS)
    letters = kept(node)
    assert [node.state_of(letter) for letter in letters] == [DEAD_LETTER] * ends.count("d")
    node.want(JobCancelled, command_pb2.CancelJob(job=1))
    assert listed(node) == letters[::-1]
    node.advance(31 * DAY_MS)
    node.reclaim_all(age_ms=DAY_MS)
    assert kept(node) == letters
    node.do(command_pb2.DiscardDeadLetters(executions=id_columns.pack_ids(letters)))
    node.advance(31 * DAY_MS)
    for _ in range(2):
        node.reclaim_all(age_ms=DAY_MS)
    assert left(node) == set()
    assert node.machine.counters.jobs_cancelled == 0


def test_retention_ignores_a_job_that_is_being_deleted(
    node: Node, session: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise retention would create a gap ahead of the deletion."""
    monkeypatch.setattr(deleting, "SLICE_ROWS", 2)
    node.create(ticks_ms=TICKS, max_attempts=1, retention_executions=1)
    run(node, session, "dsssssss")
    node.do(command_pb2.DeleteJob(job=1))
    node.advance(31 * DAY_MS)
    node.reclaim_all(age_ms=DAY_MS, executions=1)
    for _ in range(10):
        node.tick()
    assert left(node) == set()


def test_an_unfinished_execution_behind_many_dead_letters_keeps_newer_executions(node: Node, session: int) -> None:
    """A cancel does not search beyond a gap, so an unfinished execution behind a gap would keep running."""
    node.create(ticks_ms=TICKS, max_attempts=5, overlap=ALLOW, initial_backoff_ms=DAY_MS, max_backoff_ms=DAY_MS)
    node.advance(MINUTE_MS)
    node.fire()
    leased = node.lease(session)
    node.fail(leased.token, leased.executions)
    run(node, session, "d" * 10 + "ss")
    for _ in range(10):
        node.reclaim_all(executions=1)
    assert kept(node) == list(range(1, 14))
    node.want(JobCancelled, command_pb2.CancelJob(job=1))
    assert node.state_of(1) == CANCELLED


def test_many_dead_letters_are_stepped_over_in_small_steps(node: Node, session: int) -> None:
    node.create(ticks_ms=TICKS, max_attempts=1)
    run(node, session, "d" * 10 + "sss")
    node.reclaim_all(3, executions=1)
    assert kept(node) == [*range(1, 11), 13]
    assert listed(node) == [13, *range(10, 0, -1)]
