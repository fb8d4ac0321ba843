"""Retention by age and by count: what it deletes, what it keeps, and that other commands tolerate the deletions."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import ExecutionNotFound, IllegalTransition, InvalidField
from raftsched.model.limits import DAY_MS, REPLAY_MAX_EXECUTIONS, YEAR_MS
from raftsched.model.retention import RetentionSettings
from raftsched.state.queries.search import executions as search
from raftsched.state.results import JobCancelled, JobsCreated, Replayed
from raftsched.store import id_columns, keys, rows
from raftsched.v1 import job_pb2
from raftsched.v1.execution_pb2 import ExecutionFilter
from tests.unit.state.support.machines import (
    CANCELLED,
    DEAD_LETTER,
    MINUTE_MS,
    START_MS,
    Node,
    create_command,
    replayed,
)
from tests.unit.state.support.retention import LONG_MS, TICKS, kept, run_minutes, succeed_all
from tests.unit.state.support.searches import all_pages, page_of

AGE: dict[str, int] = {"age_ms": 30 * DAY_MS}


@pytest.fixture
def session(node: Node) -> int:
    return node.open_session(ttl_ms=LONG_MS)


def later(node: Node, by_ms: int) -> None:
    """Advances the clock, and expires the sessions that were not renewed."""
    node.advance(by_ms)
    node.tick()


def kept_of(node: Node, job: int) -> list[int]:
    found = node.table("executions")
    return [keys.unpack_id(key) for key, value in found if rows.ExecutionRow.unpack(value).job == job]


# --- one-offs ---


def test_a_one_off_is_deleted_with_all_its_rows_once_its_execution_expires(node: Node, session: int) -> None:
    create = create_command(
        1, due_ms=START_MS, names=["mine"], payloads=[b"payload"], key="k", labels={"a": "b"}, max_attempts=5
    )
    node.want(JobsCreated, create)
    node.fire()
    leased = node.lease(session)
    node.fail(leased.token, [1])
    node.advance(1_000)
    node.fire()
    leased = node.lease(session)
    node.ack(leased.token, [1], node.now_ms, node.now_ms)
    later(node, 30 * DAY_MS - 1)
    assert node.reclaim_all(**AGE) == 0
    node.advance(1)
    # This deletes the execution. The session that ran it is deleted later.
    node.reclaim_all(**AGE)
    for table in ("executions", "jobs", "payloads", "sorted_names", "attempts", "extras"):
        assert node.table(table) == [], table
    assert node.create(names=["mine"]) == [2]


def test_unfinished_executions_and_waiting_jobs_stay_however_old(node: Node, session: int) -> None:
    node.create(4, due_ms=START_MS, max_attempts=9, max_backoff_ms=30 * DAY_MS, initial_backoff_ms=30 * DAY_MS)
    node.create(due_ms=START_MS + YEAR_MS)
    node.fire()
    leased = node.lease(session, 3)
    node.fail(leased.token, [1])
    node.ack(leased.token, [2], node.now_ms, node.now_ms)
    later(node, YEAR_MS // 2)
    node.reclaim_all(**AGE)
    # Execution 1 is in backoff, 2 has finished, 3 lost its lease and 4 was never leased. Job 5 has not fired.
    assert kept(node) == [1, 3, 4]
    assert [keys.unpack_id(key) for key, _ in node.table("jobs")] == [1, 3, 4, 5]


def test_a_job_that_took_the_name_since_keeps_it(node: Node, session: int) -> None:
    node.create(due_ms=START_MS, names=["n"])
    succeed_all(node, session)
    node.advance(29 * DAY_MS)
    (second,) = node.create(due_ms=node.now_ms + YEAR_MS, names=["n"])
    node.advance(2 * DAY_MS)
    node.reclaim_all(**AGE)
    ((_, holder),) = node.table("sorted_names")
    assert keys.unpack_id(holder) == second


def test_a_job_is_deleted_only_with_its_last_execution(node: Node, session: int) -> None:
    node.create(due_ms=START_MS)
    node.fire()
    node.fail(node.lease(session).token, [1], permanent=True)
    node.advance(31 * DAY_MS)
    node.want(Replayed, command_pb2.ReplayDeadLetters(executions=id_columns.pack_ids([1])))
    succeed_all(node, node.open_session())
    node.reclaim_all(**AGE)
    assert kept(node) == [2]
    assert node.job(1).last_execution == 2
    node.advance(31 * DAY_MS)
    node.reclaim_all(**AGE)
    assert (kept(node), node.table("jobs")) == ([], [])


def test_a_dead_letter_stays_with_its_job_until_it_is_replayed(node: Node, session: int) -> None:
    node.create(2, due_ms=START_MS, names=["a", "b"])
    node.fire()
    node.fail(node.lease(session).token, [1, 2], permanent=True)
    later(node, 10 * YEAR_MS)
    node.reclaim_all(**AGE)
    assert kept(node) == [1, 2]
    node.want(Replayed, command_pb2.ReplayDeadLetters(executions=id_columns.pack_ids([1])))
    succeed_all(node, node.open_session(ttl_ms=LONG_MS))
    later(node, YEAR_MS)
    node.reclaim_all(**AGE)
    assert kept(node) == [2]
    assert node.machine.counters.dead_letters == 1
    node.refused(ExecutionNotFound, command_pb2.ReplayDeadLetters(executions=id_columns.pack_ids([1])))


def test_a_cancelled_one_off_expires_like_one_that_ran(node: Node) -> None:
    node.create(due_ms=START_MS)
    node.fire()
    node.want(JobCancelled, command_pb2.CancelJob(job=1))
    node.advance(31 * DAY_MS)
    node.reclaim_all(**AGE)
    assert (kept(node), node.table("jobs")) == ([], [])
    assert node.machine.counters.jobs_cancelled == 0


def test_a_finished_job_stays_as_long_as_its_dead_letter(node: Node, session: int) -> None:
    node.create(ticks_ms=TICKS, names=["n"])
    node.advance(MINUTE_MS)
    node.fire()
    node.fail(node.lease(session).token, [1], permanent=True)
    run_minutes(node, session, 1)
    node.want(JobCancelled, command_pb2.CancelJob(job=1))
    node.advance(31 * DAY_MS)
    node.reclaim_all(**AGE)
    # The newer execution stays too, because deleting it would delete the dead letter's job.
    assert kept(node) == [1, 2]
    assert node.job(1).name == "n"


# --- recurring jobs ---


def test_a_recurring_job_keeps_its_recent_executions_and_continues(node: Node, session: int) -> None:
    (job,) = node.create(ticks_ms=TICKS)
    run_minutes(node, session, 50)
    node.reclaim_all(age_ms=20 * MINUTE_MS)
    assert kept(node) == list(range(31, 51))
    # Queries also see the history end there.
    node.machine.commit()
    with node.store.read() as view:
        page = page_of(search.of_job(view, ExecutionFilter(job_id=job), 50))
    assert page == (list(range(50, 30, -1)), None)
    run_minutes(node, session, 2)
    assert kept(node)[-1] == 52


@pytest.mark.parametrize("overlap", [job_pb2.OVERLAP_POLICY_SKIP, job_pb2.OVERLAP_POLICY_ALLOW])
def test_a_job_without_any_execution_left_fires_and_is_cancelled_as_before(
    node: Node, session: int, overlap: int
) -> None:
    node.create(ticks_ms=TICKS, overlap=overlap)
    run_minutes(node, session, 3)
    node.advance(MINUTE_MS - 1)
    node.reclaim_all(age_ms=1)
    assert kept(node) == []
    node.advance(1)
    assert succeed_all(node, session) == [4]
    node.reclaim_all(age_ms=1)
    node.advance(1)
    node.reclaim_all(age_ms=1)
    assert kept(node) == []
    node.want(JobCancelled, command_pb2.CancelJob(job=1))


def test_a_jobs_retention_settings_override_the_defaults(node: Node, session: int) -> None:
    short, long, few, default = (
        node.create(ticks_ms=TICKS, **settings)[0]
        for settings in (
            {"retention_age_ms": 5 * MINUTE_MS},
            {"retention_age_ms": YEAR_MS},
            {"retention_executions": 3},
            {},
        )
    )
    run_minutes(node, session, 40)
    node.reclaim_all(age_ms=20 * MINUTE_MS)
    counts = [len(kept_of(node, job)) for job in (short, long, few, default)]
    assert counts == [5, 40, 3, 20]
    # The default count applies as well.
    node.reclaim_all(age_ms=20 * MINUTE_MS, executions=8)
    assert len(kept_of(node, default)) == 8


@pytest.mark.suite("long")
def test_max_executions_is_exact_for_any_step_size(node: Node, session: int) -> None:
    node.create(ticks_ms=TICKS, retention_executions=40)
    node.create(ticks_ms=TICKS, retention_executions=3)
    run_minutes(node, session, 100)
    node.reclaim_all(limit=7)
    node.reclaim_all(limit=7)
    # Each job keeps its newest executions. The two jobs' execution ids alternate.
    assert kept_of(node, 1) == list(range(121, 201, 2))
    assert kept_of(node, 2) == [196, 198, 200]
    # Up to 25 % more stay before the cutoff is computed again.
    for _ in range(30):
        run_minutes(node, session, 1)
        node.reclaim_all(limit=7)
        assert 40 <= len(kept_of(node, 1)) <= 50
        assert len(kept_of(node, 2)) == 3


def test_dead_letters_do_not_block_the_deletion_of_newer_executions(node: Node, session: int) -> None:
    node.create(ticks_ms=TICKS, max_attempts=1, retention_executions=2)
    run_minutes(node, session, 2)
    node.advance(MINUTE_MS)
    node.fire()
    node.fail(node.lease(session).token, [3])
    run_minutes(node, session, 10)
    node.reclaim_all()
    assert kept(node) == [3, 12, 13]
    assert node.state_of(3) == DEAD_LETTER
    # A cancelled job stays with its dead letters, so that they can still be deleted. They cannot be replayed.
    node.want(JobCancelled, command_pb2.CancelJob(job=1))
    node.advance(31 * DAY_MS)
    node.reclaim_all(**AGE)
    assert (kept(node), len(node.table("jobs"))) == ([3, 13], 1)
    node.refused(IllegalTransition, command_pb2.ReplayDeadLetters(executions=id_columns.pack_ids([3])))
    node.do(command_pb2.DeleteJob(job=1))
    assert (kept(node), node.table("dead_letters")) == ([], [])


def test_executions_stay_as_long_as_an_older_one_is_in_flight(node: Node, session: int) -> None:
    """Otherwise a cancel of the job could no longer find the unfinished execution in its history."""
    allow = {"overlap": job_pb2.OVERLAP_POLICY_ALLOW, "initial_backoff_ms": DAY_MS, "max_backoff_ms": DAY_MS}
    (job,) = node.create(ticks_ms=TICKS, **allow)
    node.advance(MINUTE_MS)
    node.fire()
    leased = node.lease(session)
    node.fail(leased.token, leased.executions)
    run_minutes(node, session, 10)
    node.reclaim_all(executions=2)
    assert kept(node) == list(range(1, 12))
    node.want(JobCancelled, command_pb2.CancelJob(job=job))
    assert node.state_of(1) == CANCELLED
    node.reclaim_all(executions=2)
    assert kept(node) == [10, 11]


def test_a_workers_wrong_clock_neither_hastens_nor_delays_retention(node: Node, session: int) -> None:
    node.create(2, due_ms=START_MS)
    node.fire()
    leased = node.lease(session)
    node.ack(leased.token, [1], 5, 6)
    node.ack(leased.token, [2], keys.MAX_MS - 2, keys.MAX_MS - 1)
    node.advance(30 * DAY_MS - 1)
    node.reclaim_all(**AGE)
    assert kept(node) == [1, 2]
    node.advance(1)
    node.reclaim_all(**AGE)
    assert kept(node) == []


# --- sessions and keys ---


def test_sessions_are_deleted_some_time_after_they_end(node: Node, session: int) -> None:
    closed = node.open_session()
    node.do(command_pb2.CloseSession(session=closed))
    node.advance(DAY_MS)
    node.reclaim_all(age_ms=DAY_MS + 1)
    assert len(node.table("sessions")) == 2
    node.reclaim_all(age_ms=DAY_MS)
    assert [keys.unpack_id(key) for key, _ in node.table("sessions")] == [session]


def test_idempotency_keys_expire_and_can_then_be_reused(node: Node) -> None:
    create = create_command(1, due_ms=START_MS + YEAR_MS, key="once")
    assert not node.want(JobsCreated, create).existed
    for number in range(25):
        node.want(JobsCreated, create_command(1, due_ms=START_MS + YEAR_MS, key=f"k-{number}"))
    node.advance(YEAR_MS + DAY_MS)
    assert node.want(JobsCreated, create).existed
    assert node.reclaim_all(request_id_age_ms=DAY_MS) == 0
    node.advance(1)
    assert node.reclaim(10, request_id_age_ms=DAY_MS).removed == 10
    assert node.reclaim_all(limit=10, request_id_age_ms=DAY_MS) == 16
    assert node.table("idempotency") == []
    assert not node.want(JobsCreated, create).existed


def test_dedup_keys_are_deleted_when_they_expire(node: Node, session: int) -> None:
    leased = node.run(session)
    claim = command_pb2.ClaimKey(namespace="n", key="k", execution=1, token=leased.token, keep_ms=DAY_MS)
    node.do(claim)
    node.ack(leased.token, leased.executions)
    node.advance(DAY_MS)
    assert node.reclaim_all() == 0
    node.advance(1)
    assert node.reclaim_all() == 1
    assert node.table("dedup") == []


def test_without_any_bound_nothing_is_removed(node: Node, session: int) -> None:
    node.create(due_ms=START_MS)
    node.create(every_ms=MINUTE_MS, due_ms=START_MS)
    node.do(command_pb2.CloseSession(session=node.open_session()))
    run_minutes(node, session, 3)
    node.advance(10 * YEAR_MS)
    before = node.dump()
    assert node.reclaim_all() == 0
    assert node.dump() == before


# --- steps ---


def test_a_step_scans_no_more_than_its_limit_and_resumes_where_the_last_ended(node: Node, session: int) -> None:
    node.create(100, due_ms=START_MS)
    succeed_all(node, session)
    node.advance(DAY_MS)
    removed = []
    while True:
        step = node.reclaim(30, age_ms=DAY_MS)
        removed.append(step.removed)
        if step.done:
            break
        # A restart or another leader makes no difference.
        node.machine.commit()
        node.reopen()
    assert removed == [30, 30, 30, 10]
    assert kept(node) == []
    assert node.table("jobs") == []


def test_a_scan_continues_past_executions_that_stay(node: Node, session: int) -> None:
    node.create(50, due_ms=START_MS, retention_age_ms=YEAR_MS)
    node.create(50, due_ms=START_MS)
    succeed_all(node, session)
    node.advance(DAY_MS)
    assert [node.reclaim(20, age_ms=DAY_MS).removed for _ in range(5)] == [0, 0, 10, 20, 20]
    assert kept(node) == list(range(1, 51))


def test_a_step_is_due_when_something_has_expired_or_the_default_count_changes(node: Node, session: int) -> None:
    def due(**settings: int) -> bool:
        return node.machine.reclaim_is_due(RetentionSettings(**settings), node.now_ms)

    assert not due()
    create = create_command(3, due_ms=START_MS, key="k")
    node.want(JobsCreated, create)
    succeed_all(node, session)
    assert not due()
    node.advance(7 * DAY_MS + 1)
    node.tick()
    assert (due(), due(request_id_age_ms=0)) == (True, False)
    node.reclaim_all(request_id_age_ms=7 * DAY_MS)
    assert not due()
    node.advance(23 * DAY_MS)
    assert (due(), due(age_ms=0), due(age_ms=0, executions=1)) == (True, False, True)
    node.reclaim(2, **AGE)
    assert (due(), due(age_ms=0)) == (True, False)
    node.reclaim_all(**AGE)
    assert not due()


@pytest.mark.parametrize("field", ["age_ms", "request_id_age_ms"])
def test_an_invalid_age_is_refused(node: Node, field: str) -> None:
    for value in (-1, 11 * YEAR_MS):
        settings: dict[str, Any] = {field: value}
        assert node.refused(InvalidField, command_pb2.Reclaim(limit=1, **settings)).field == field


def test_removal_is_the_same_on_every_replica(node: Node, session: int, tmp_path_factory: Any) -> None:
    node.create(20, due_ms=START_MS, names=[f"n-{number}" for number in range(20)])
    node.create(ticks_ms=TICKS, retention_executions=4)
    run_minutes(node, session, 12)
    for _ in range(6):
        node.reclaim(9, age_ms=5 * MINUTE_MS, executions=7)
        run_minutes(node, session, 1)
    other = replayed(node, tmp_path_factory.mktemp("other"), commit_after=(3, 9, 20))
    assert other.dump() == node.dump()
    assert other.machine.digest == node.machine.digest
    other.machine.close()


# --- dead letters ---


@pytest.fixture
def many(tmp_path: Path) -> Iterator[Node]:
    """A node without the final consistency check, which would take too long with this many rows."""
    made = Node(tmp_path / "state")
    yield made
    made.machine.close()


@pytest.mark.suite("long")
@pytest.mark.parametrize("total", [1_100, pytest.param(50_000, marks=pytest.mark.soak)])
def test_many_dead_letters_stay_and_are_all_replayed_in_batches(many: Node, total: int) -> None:
    node, batch = many, total // 5
    # A retention pass takes several steps.
    limit = min(2 * batch, 5_000)
    session = node.open_session(ttl_ms=LONG_MS)
    for _ in range(total // batch):
        node.create(batch, due_ms=START_MS, max_attempts=1)
    done = 0
    while done < total:
        node.fire(limit=batch)
        leased = node.lease(session, batch)
        node.fail(leased.token, leased.executions)
        done += len(leased.executions)
    node.machine.commit()
    later(node, YEAR_MS)
    assert node.reclaim_all(limit=limit, **AGE, executions=1) == 0
    assert node.machine.counters.dead_letters == total
    node.machine.commit()
    with node.store.read() as view:
        found = all_pages(lambda after: search.dead_letters(view, ExecutionFilter(namespace="default"), after), (0, 0))
    assert sorted(found) == list(range(1, total + 1))
    successors: set[int] = set()
    for first in range(0, total, REPLAY_MAX_EXECUTIONS):
        column = id_columns.pack_ids(found[first : first + REPLAY_MAX_EXECUTIONS])
        successors |= set(node.want(Replayed, command_pb2.ReplayDeadLetters(executions=column)).executions)
    assert successors == set(range(total + 1, 2 * total + 1))
    assert node.machine.counters.dead_letters == 0
    session, succeeded = node.open_session(ttl_ms=LONG_MS), 0
    while done := len(succeed_all(node, session)):
        succeeded += done
    assert succeeded == total
    # Replayed dead letters are deleted, and finally their jobs too.
    later(node, YEAR_MS)
    node.reclaim_all(limit=limit, **AGE)
    assert (node.table("executions"), node.table("jobs")) == ([], [])


@pytest.mark.suite("long")
def test_old_executions_are_deleted_as_fast_as_new_ones_fire(node: Node) -> None:
    session = node.open_session(ttl_ms=LONG_MS)
    node.create(due_ms=START_MS, retention_age_ms=1_000)
    for _ in range(60):
        node.create(10, due_ms=node.now_ms)
        succeed_all(node, session)
        node.advance(1_000)
        node.reclaim(limit=10, age_ms=10_000)
    assert len(kept(node)) <= 110
