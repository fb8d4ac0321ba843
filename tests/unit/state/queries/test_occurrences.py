"""The list of a job's occurrences has each scheduled time exactly once, newest first."""

import random

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.queries import occurrences as occurrence_queries
from raftsched.state.queries.occurrences import OccurrencePosition, OccurrenceRecord, list_occurrences
from raftsched.state.rules.occurrences import overlap
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import job_table
from raftsched.v1 import execution_pb2, job_pb2
from tests.soak import seeds
from tests.unit.state.support.machines import CANCELLED, MINUTE_MS, START_MS, SUCCEEDED, Node, minute

OVERLAP = execution_pb2.SKIP_REASON_OVERLAP
CATCH_UP = execution_pb2.SKIP_REASON_CATCH_UP
DEADLINE = execution_pb2.SKIP_REASON_START_DEADLINE
BACKFILL = execution_pb2.EXECUTION_CAUSE_BACKFILL
TRIGGER = execution_pb2.EXECUTION_CAUSE_TRIGGER


def listed(
    node: Node, job: int, *, start_ms: int = 0, end_ms: int = keys.MAX_MS, limit: int = 1_000, pages: int = 100_000
) -> list[OccurrenceRecord]:
    """Returns the occurrences of all pages."""
    node.machine.commit()
    position: OccurrencePosition | None = OccurrencePosition(end_ms, node.job(job).last_execution)
    found: list[OccurrenceRecord] = []
    while position is not None:
        pages -= 1
        assert pages, "it does not come to an end"
        with node.store.read() as view:
            page = list_occurrences(view, job, start_ms=start_ms, position=position, limit=limit)
        assert len(page.items) <= limit
        found += page.items
        position = page.next
    return found


def summary(record: OccurrenceRecord) -> tuple[int, object]:
    """Returns the occurrence's minute and what happened to it."""
    at = (record.scheduled_for_ms - START_MS) // MINUTE_MS
    if record.execution is not None:
        return at, record.execution.id
    return at, "queued" if record.queued else (record.skipped, record.count)


def start(node: Node, job: int, scheduled_for_ms: int, cause: int, **settings: object) -> int:
    context = node.machine._context
    key = keys.pack_id(job)
    row = job_table.get_all(context.writer, [key])[0]
    started = overlap.start(context, key, row, scheduled_for_ms, cause, **settings)  # type: ignore[arg-type]
    context.flush()
    return keys.unpack_id(started.execution_key) if started.execution_key else 0


def busy_history(node: Node) -> int:
    """Creates a job whose tick 0 ran, 1 and 2 were skipped, 3 ran, 4 and 5 were missed, and 6 ran."""
    (job,) = node.create(every_ms=MINUTE_MS, due_ms=START_MS)
    session = node.open_session(ttl_ms=3_600_000)
    node.fire()
    for number in (1, 2):
        node.now_ms = minute(number)
        node.fire()
    leased = node.lease(session)
    node.ack(leased.token, leased.executions)
    node.now_ms = minute(3)
    node.fire()
    leased = node.lease(session)
    node.ack(leased.token, leased.executions)
    node.now_ms = minute(6) + 10_000
    node.fire()
    return job


HISTORY = [(6, 3), (4, (CATCH_UP, 2)), (3, 2), (1, (OVERLAP, 2)), (0, 1)]


@pytest.mark.parametrize("limit", [1, 2, 3, 100])
def test_executions_and_skips_are_merged_by_time_whatever_the_page_size(node: Node, limit: int) -> None:
    job = busy_history(node)
    node.create(5)
    node.fire()
    assert list(map(summary, listed(node, job, limit=limit))) == HISTORY


@pytest.mark.parametrize("limit", [1, 2, 100])
def test_a_time_range_begins_at_its_start_and_ends_before_its_end(node: Node, limit: int) -> None:
    job = busy_history(node)
    found = listed(node, job, start_ms=minute(3), end_ms=minute(6), limit=limit)
    assert list(map(summary, found)) == [(4, (CATCH_UP, 2)), (3, 2)]
    found = listed(node, job, start_ms=minute(2), end_ms=minute(3), limit=limit)
    assert list(map(summary, found)) == [(1, (OVERLAP, 2))], "a range that reaches into it"
    assert listed(node, job, start_ms=minute(7), limit=limit) == []


@pytest.mark.parametrize("limit", [1, 2, 100])
def test_a_run_outside_the_schedule_is_listed_at_its_own_time(node: Node, limit: int) -> None:
    job = busy_history(node)
    backfill = start(node, job, minute(-5), BACKFILL, ignore_overlap=True)
    again = start(node, job, minute(3), execution_pb2.EXECUTION_CAUSE_REPLAY, ignore_overlap=True)
    trigger = start(node, job, minute(6) + 20_000, TRIGGER, ignore_overlap=True)
    expected = [(6, trigger), *HISTORY, (-5, backfill)]
    expected[expected.index((3, 2))] = (3, again)
    assert list(map(summary, listed(node, job, limit=limit))) == expected


@pytest.mark.parametrize("limit", [1, 2, 100])
def test_a_skipped_range_hides_no_backfill_of_its_first_tick(node: Node, limit: int) -> None:
    job = busy_history(node)
    backfill = start(node, job, minute(4), BACKFILL, ignore_overlap=True)
    assert list(map(summary, listed(node, job, limit=limit))) == [*HISTORY[:2], (4, backfill), *HISTORY[2:]]


def test_a_page_continues_where_the_previous_one_ended(node: Node) -> None:
    job = busy_history(node)
    node.machine.commit()
    with node.store.read() as view:
        position = OccurrencePosition(keys.MAX_MS, node.job(job).last_execution)
        page = list_occurrences(view, job, start_ms=0, position=position, limit=3)
    assert page.next == OccurrencePosition(minute(3), 1), "the next page starts past the executions already listed"


def test_an_occurrence_in_the_overlap_queue_is_listed_as_queued(node: Node) -> None:
    (job,) = node.create(every_ms=MINUTE_MS, due_ms=START_MS, overlap=job_pb2.OVERLAP_POLICY_QUEUE)
    for number in range(3):
        node.now_ms = minute(number)
        node.fire()
    for limit in (1, 100):
        assert list(map(summary, listed(node, job, limit=limit))) == [(2, "queued"), (1, "queued"), (0, 1)]


def test_a_missed_start_deadline_is_listed_once_and_its_backfill_replaces_it(node: Node) -> None:
    (job,) = node.create(every_ms=MINUTE_MS, due_ms=START_MS, start_deadline_ms=10_000)
    node.fire()
    node.advance(10_000)
    node.tick()
    assert node.state_of(1) == CANCELLED
    assert list(map(summary, listed(node, job))) == [(0, (DEADLINE, 1))]
    backfill = start(node, job, START_MS, BACKFILL)
    assert list(map(summary, listed(node, job))) == [(0, backfill)]


@pytest.mark.parametrize("limit", [1, 2, 100])
def test_missed_start_deadlines_of_consecutive_ticks_are_listed_once(node: Node, limit: int) -> None:
    (job,) = node.create(every_ms=MINUTE_MS, due_ms=START_MS, start_deadline_ms=10_000)
    for number in range(3):
        node.now_ms = minute(number)
        node.fire()
        node.advance(10_000)
        node.tick()
    node.now_ms = minute(3)
    node.fire()
    assert start(node, job, minute(1) + 20_000, TRIGGER) == 0, "the policy forbids it"
    assert [node.state_of(number) for number in (1, 2, 3)] == [CANCELLED] * 3
    expected = [(3, 4), (1, (OVERLAP, 1)), (0, (DEADLINE, 3))]
    assert list(map(summary, listed(node, job, limit=limit))) == expected
    assert list(map(summary, listed(node, job, start_ms=minute(1), end_ms=minute(3), limit=limit))) == expected[1:]


def test_pages_are_bounded_by_rows_scanned_and_still_end(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(occurrence_queries, "MAX_EXAMINED", 3)
    job = busy_history(node)
    for number in range(20):
        start(node, job, minute(-100 + number), BACKFILL, ignore_overlap=True)
    assert list(map(summary, listed(node, job)))[:5] == HISTORY
    old = listed(node, job, start_ms=minute(0), end_ms=minute(1))
    assert list(map(summary, old)) == [(0, 1)]


@pytest.mark.parametrize("seed", seeds(2, 5))
def test_every_occurrence_is_listed_exactly_once_in_any_history(
    node: Node, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    chance = random.Random(seed)
    policy = chance.choice(list(job_pb2.OverlapPolicy.values())[1:])
    (job,) = node.create(every_ms=MINUTE_MS, due_ms=START_MS, overlap=policy, max_attempts=1)
    session = node.open_session(ttl_ms=86_400_000)
    ticks = 0
    for _ in range(60):
        action = chance.choice(("tick", "tick", "late", "run", "fail", "backfill", "replay"))
        if action in ("tick", "late"):
            ticks += 1 if action == "tick" else 3
            node.now_ms = minute(ticks) + (0 if action == "tick" else 5_000)
            node.fire()
        elif action in ("run", "fail"):
            leased = node.lease(session, limit=1)
            if leased.executions:
                (node.ack if action == "run" else node.fail)(leased.token, leased.executions)
        elif action == "backfill":
            start(node, job, minute(-chance.randrange(1, 1_000)), BACKFILL)
        else:
            dead = [keys.unpack_dead_letter(key)[2] for key, _ in node.table("dead_letters")]
            node.do(command_pb2.ReplayDeadLetters(executions=id_columns.pack_ids(dead)))
    node.check()
    monkeypatch.setattr(occurrence_queries, "MAX_EXAMINED", chance.choice((2, 5, 1_000)))
    whole = listed(node, job, limit=1_000)
    times = [record.scheduled_for_ms for record in whole]
    assert times == sorted(set(times), reverse=True)
    assert listed(node, job, limit=chance.randrange(1, 5)) == whole
    of_schedule = {record.scheduled_for_ms: record for record in whole if record.scheduled_for_ms >= START_MS}
    at_ms = START_MS
    while at_ms <= minute(ticks):
        at_ms = of_schedule.pop(at_ms).last_ms + MINUTE_MS
    assert not of_schedule
    known = {record.execution.id for record in whole if record.execution is not None}
    newest = {row.scheduled_for_ms: number for number, row in all_executions(node, job)}
    assert known == set(newest.values())
    assert sum(record.execution is not None and record.execution.row.status == SUCCEEDED for record in whole) > 0


def all_executions(node: Node, job: int) -> list[tuple[int, rows.ExecutionRow]]:
    """Returns (id, row) for each execution, oldest first."""
    found = []
    number = node.job(job).last_execution
    while number:
        found.append((number, node.execution(number)))
        number = found[-1][1].previous
    return found[::-1]
