"""Searches are correct before, during and after the indexing of old executions, and skip successes unread."""

import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftsched.api.jobs.messages import timestamp
from raftsched.internal.v1 import command_pb2
from raftsched.state.queries.search import executions, jobs, sieve
from raftsched.store import id_columns, keys
from raftsched.store.environment import View
from raftsched.v1.execution_pb2 import ExecutionFilter
from raftsched.v1.job_pb2 import JOB_STATE_DEAD_LETTER, JOB_STATE_PAUSED, JobFilter
from tests.sim.checks.searches import check_searches
from tests.unit.state.support.machines import DEAD_LETTER, FAILED, LEASED, MINUTE_MS, RUNNING, START_MS, SUCCEEDED, Node
from tests.unit.state.support.sealed import SealedNode
from tests.unit.state.support.searches import all_pages, page_of

HOUR_MS = 60 * MINUTE_MS
ROUNDS, JOBS = 20, 5_000


def mixed_minute(node: Node, session: int, rng: random.Random) -> None:
    node.advance(MINUTE_MS)
    node.create(rng.randint(200, 400), due_ms=node.now_ms, handler=rng.choice("ab"), namespace=rng.choice("xy"))
    payloads = [b"order-%d " % rng.randrange(50) + b"." * rng.choice((0, 0, 3_000)) for _ in range(70)]
    node.create(70, due_ms=node.now_ms + rng.choice((1_000, HOUR_MS)), payloads=payloads)
    node.fire()
    leased = node.lease(session)
    odd = rng.sample(list(leased.executions), 16)
    node.fail(leased.token, odd[:4])
    node.fail(leased.token, odd[4:12], error=rng.choice(("disk full", "no host")), permanent=True)
    node.start(leased.token, odd[12:14])
    node.advance(7)
    node.ack(leased.token, [one for one in leased.executions if one not in odd], node.now_ms - 2, node.now_ms)
    node.do(command_pb2.ReplayDeadLetters(executions=id_columns.pack_ids(odd[4:6])))
    node.do(command_pb2.DiscardDeadLetters(executions=id_columns.pack_ids(odd[6:7])))


@pytest.mark.suite("long")
@pytest.mark.parametrize("filters", [2, pytest.param(5, marks=pytest.mark.soak)])
def test_searches_are_right_while_old_executions_are_joined_by_new_ones_and_removed(
    tmp_path: Path, filters: int
) -> None:
    earlier, rng = SealedNode(tmp_path, level=1), random.Random(1)
    session = earlier.open_session(ttl_ms=HOUR_MS)
    for _ in range(7):
        mixed_minute(earlier, session, rng)
    with earlier.converted() as node:
        check_searches(node.machine.view(), rng, 2 * filters)
        for _ in range(3):
            mixed_minute(node, session, rng)
            check_searches(node.machine.view(), rng, 3 * filters)
            node.machine.commit()
            node.reopen()
        check_searches(node.machine.view(), rng, 5 * filters)
        assert node.reclaim_all(age_ms=3 * MINUTE_MS)
        check_searches(node.machine.view(), rng, 5 * filters)


def test_the_index_is_removed_with_the_last_execution(node: Node) -> None:
    leased = node.run(node.open_session(), 100)
    node.ack(leased.token, leased.executions)
    node.advance(HOUR_MS)
    node.reclaim_all(age_ms=1_000)
    assert node.table("execution_index") == []


@pytest.mark.suite("long")
def test_a_search_of_one_job_may_start_deep_in_its_history(node: Node) -> None:
    session = node.open_session()
    node.create(2, every_ms=1_000)
    for _ in range(120):
        node.fire()
        leased = node.lease(session)
        node.ack(leased.token, leased.executions)
        node.advance(1_000)
    view, wanted = node.machine.view(), ExecutionFilter(job_id=1)
    assert all_pages(lambda at: executions.newest_first(view, wanted, at), 8, 2, 1) == [7, 5, 3, 1]


class Counted:
    """Wraps a transaction or a cursor, and records each call and each row that it returns.

    A seek between two rows takes three calls, because both rows are verified.
    """

    def __init__(self, inner: Any, reads: list[str]) -> None:
        self._inner, self._reads = inner, reads

    def __getattr__(self, name: str) -> Any:
        def call(*arguments: Any, **named: Any) -> Any:
            result = getattr(self._inner, name)(*arguments, **named)
            if name in ("cursor", "key", "value", "item", "stat"):
                return Counted(result, self._reads) if name == "cursor" else result
            self._reads += [name] * (len(result) if name == "getmulti" else 1)
            return self._each(result) if name.startswith("iter") else result

        return call

    def _each(self, found: Iterator[Any]) -> Iterator[Any]:
        for row in found:
            self._reads.append("row")
            yield row


def counted(node: Node) -> tuple[View, list[str]]:
    node.store.write_deferred()
    reads: list[str] = []
    transaction: Any = Counted(node.store.write, reads)
    return View(transaction, node.store.tables), reads


@pytest.fixture(scope="module")
def large(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A store in which execution 1 is a dead letter, 2 is running, and 3 and the next 100,000 have succeeded."""
    node = Node(tmp_path_factory.mktemp("large"))
    session = node.open_session()
    leased = node.run(session, 3, handler="rare")
    node.fail(leased.token, [1], permanent=True)
    node.start(leased.token, [2])
    node.ack(leased.token, [3])
    node.create(JOBS, due_ms=START_MS + MINUTE_MS, every_ms=MINUTE_MS)
    for _ in range(ROUNDS * JOBS // 1_000):
        if node.machine.counters.executions % JOBS == 3:
            node.advance(MINUTE_MS)
        node.fire()
        leased = node.lease(session)
        node.ack(leased.token, leased.executions)
    assert node.machine.counters.executions == 3 + ROUNDS * JOBS
    yield node
    node.machine.close()


@pytest.mark.parametrize(
    ("wanted", "found", "most_reads"),
    [
        ({"states": [FAILED, DEAD_LETTER], "since": timestamp(START_MS)}, [1], 30),
        ({"states": [LEASED, RUNNING]}, [2], 30),
        ({"error_contains": "BOOM"}, [1], 50),
        ({"job_id": 3}, [3], 20),
        ({"since": timestamp(START_MS + HOUR_MS)}, [], 40),
        ({"states": [SUCCEEDED], "until": timestamp(START_MS + 1)}, [3], 350),
    ],
)
def test_successes_are_skipped_without_being_read(
    large: Node, wanted: dict[str, Any], found: list[int], most_reads: int
) -> None:
    view, reads = counted(large)
    assert page_of(executions.newest_first(view, ExecutionFilter(**wanted), keys.MAX_ID)) == (found, None)
    assert len(reads) <= most_reads


def test_successes_cost_one_row_of_the_index_in_a_thousand(large: Node) -> None:
    assert len(large.table("execution_index")) <= ROUNDS * JOBS // 1_000 + 3


@pytest.mark.parametrize("wanted", [{"labels": {"no": "such"}}, {"name_contains": "x"}])
def test_a_search_without_matches_reads_no_more_rows_than_its_cost(large: Node, wanted: dict[str, Any]) -> None:
    view, reads = counted(large)
    # A scan of jobs reports its progress only after a batch, and `take` asks for one more report than it counts.
    scans: list[tuple[Any, int]] = [
        (executions.newest_first(view, ExecutionFilter(**wanted), keys.MAX_ID), 600),
        (jobs.by_id(view, JobFilter(**wanted), 0), 500 + 2 * sieve.RAW_AT_ONCE),
        (jobs.by_next_run(view, JobFilter(**wanted), (0, 0)), 600),
    ]
    for scan, most_reads in scans:
        reads.clear()
        found, following = page_of(scan, max_cost=500)
        assert (found, following is None) == ([], False)
        assert len(reads) < most_reads


def test_a_search_of_executions_by_queue_reads_no_more_rows_than_its_cost(large: Node) -> None:
    view, reads = counted(large)
    found, following = page_of(executions.newest_first(view, ExecutionFilter(queue="other"), keys.MAX_ID), max_cost=500)
    assert (found, following is None) == ([], False)
    assert len(reads) < 600


@pytest.mark.parametrize(
    ("wanted", "found"),
    [
        ({"state": JOB_STATE_PAUSED}, []),
        ({"state": JOB_STATE_DEAD_LETTER}, [1]),
        ({"handler": "rare"}, [1, 2, 3]),
        ({"last_outcomes": [FAILED, DEAD_LETTER]}, [1]),
    ],
)
def test_a_filter_that_heads_decide_reads_a_row_for_many_jobs(
    large: Node, wanted: dict[str, Any], found: list[int]
) -> None:
    view, reads = counted(large)
    assert page_of(jobs.by_id(view, JobFilter(**wanted), 0)) == (found, None)
    assert len(reads) < JOBS // 10


def test_the_next_jobs_to_run_are_found_without_reading_the_others(large: Node) -> None:
    view, reads = counted(large)
    assert page_of(jobs.by_next_run(view, JobFilter(), (0, 0)), limit=3)[0] == [4, 5, 6]
    assert len(reads) < 4 * keys.SHARDS
