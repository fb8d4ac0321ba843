"""Guards the cost of one execution of a plain job against regressions, by counting instead of timing.

Most of a node's time is spent on rows, pages and calls of the state machine. Each bound is a few per cent above the
count at the time that it was set. If you raise a bound, give the reason here.
"""

import random
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Fired, Leased
from raftsched.state.scheduler.limits import Limits
from raftsched.state.scheduler.ring import Ring
from raftsched.store import keys
from raftsched.v1 import job_pb2, limit_pb2
from tests.unit.state.support.call_counts import calls_of
from tests.unit.state.support.costs import PAGE_BYTES, count_calls, written_bytes
from tests.unit.state.support.machines import (
    ALL_SHARDS,
    MINUTE_MS,
    QUEUE,
    Node,
    ack_command,
    create_command,
    minutely,
    profile,
)
from tests.unit.state.support.mixed import ack_of, create_mixed, mixed_command

JOBS = 12_000
BATCH = 1_500


@dataclass(frozen=True, slots=True)
class Cost:
    """The cost of one execution, from Fire to Ack, on one node."""

    rows_written: float
    writer_calls: float
    entry_bytes: float
    pages: float


@pytest.fixture
def unchecked(tmp_path: Path) -> Iterator[Node]:
    """A node without the final check of every row, which would take many times as long as the test itself."""
    made = Node(tmp_path / "state")
    yield made
    made.machine.close()


def drain(node: Node, session: int) -> None:
    done = 0
    while done < JOBS:
        node.advance(1)
        node.want(Fired, command_pb2.Fire(shards=ALL_SHARDS, limit=BATCH))
        leased = node.lease(session, BATCH)
        assert node.ack(leased.token, leased.executions, node.now_ms, node.now_ms) == []
        done += len(leased.executions)


def cost(node: Node, monkeypatch: pytest.MonkeyPatch, **settings: Any) -> Cost:
    for _ in range(0, JOBS, 4_000):
        node.create(4_000, due_ms=node.now_ms + MINUTE_MS, **settings)
    return cost_of_drain(node, monkeypatch)


def cost_of_drain(node: Node, monkeypatch: pytest.MonkeyPatch, *, fired_ahead: int = 0) -> Cost:
    session = node.open_session(ttl_ms=3_600_000)
    node.machine.commit()
    node.entries.clear()
    node.advance(MINUTE_MS)
    calls = count_calls(monkeypatch)
    rows_before, bytes_before = node.machine.dirty_ops, written_bytes()
    for _ in range(0, fired_ahead, 4_000):
        node.fire(4_000)
    drain(node, session)
    rows = node.machine.dirty_ops - rows_before
    node.machine.commit()
    return Cost(
        rows_written=rows / JOBS,
        writer_calls=sum(calls.values()) / JOBS,
        entry_bytes=sum(map(len, node.entries)) / JOBS,
        pages=(written_bytes() - bytes_before) / PAGE_BYTES / JOBS,
    )


@pytest.mark.suite("long")
def test_a_one_off_stays_within_its_cost_bounds(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    spent = cost(node, monkeypatch)
    assert spent.rows_written < 0.095, "every row is shared by adjacent ids or by a batch"
    assert spent.writer_calls < 0.078, "a few for each block, page and shard"
    assert spent.entry_bytes < 24.5, "an id and two times in the Ack; Fire and Lease name no execution"
    assert spent.pages < 0.021, "the change feed takes 7 bytes"


@pytest.mark.suite("long")
def test_recurring_jobs_share_the_due_row_of_their_next_tick(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    spent = cost(node, monkeypatch, ticks_ms=minutely(64))
    assert spent.rows_written < 0.115
    assert spent.writer_calls < 0.08
    assert spent.entry_bytes < 24.5
    assert spent.pages < 0.022


@pytest.mark.suite("long")
def test_interleaved_tenants_share_the_rows_of_their_leases_and_acks(node: Node) -> None:
    session = node.open_session(ttl_ms=3_600_000)
    for _ in range(0, JOBS, 4_000):
        node.create(4_000, due_ms=node.now_ms + MINUTE_MS, tenants=[f"tenant-{number}" for number in range(500)])
    node.advance(MINUTE_MS)
    while node.fire(BATCH).more:
        node.advance(1)
    rows_before = node.machine.dirty_ops
    while (leased := node.lease(session, 800)).executions:
        node.ack(leased.token, leased.executions, node.now_ms, node.now_ms)
    rows_written = (node.machine.dirty_ops - rows_before) / JOBS
    assert rows_written < 0.06, "each command appends a few blocks"


@pytest.mark.parametrize(
    ("tenants", "priorities", "settings", "most_rows", "most_pages"),
    [
        (50, 3, {}, 0.112, 0.022),
        (50, 3, {"every_ms": MINUTE_MS}, 0.115, 0.022),
        (4_000, 1, {}, 0.112, 0.022),
        (
            1,
            3,
            {"labels": {"team": "billing"}, "payloads": [bytes(70)] * 4_000, "run_timeout_ms": MINUTE_MS},
            0.092,
            0.022,
        ),
    ],
    ids=["priorities", "recurring", "tenants", "settings"],
)
def test_jobs_of_random_lanes_stay_within_their_cost_bounds(
    unchecked: Node,
    monkeypatch: pytest.MonkeyPatch,
    *,
    tenants: int,
    priorities: int,
    settings: dict[str, Any],
    most_rows: float,
    most_pages: float,
) -> None:
    rng = random.Random(1)
    for _ in range(0, JOBS, 4_000):
        unchecked.do(mixed_command(4_000, tenants, priorities, rng, due_ms=unchecked.now_ms + MINUTE_MS, **settings))
    spent = cost_of_drain(unchecked, monkeypatch, fired_ahead=JOBS)
    assert spent.rows_written < most_rows
    assert spent.pages < most_pages
    assert spent.writer_calls < 0.105 + tenants / JOBS, "the name of each tenant is read once"
    assert spent.entry_bytes < 24.5


def test_a_due_job_among_jobs_that_are_not_due_writes_no_row_of_its_own(
    unchecked: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    command = create_command(4_000, due_ms=unchecked.now_ms + 60 * MINUTE_MS)
    for job in command.jobs[::4]:
        job.due_ms = unchecked.now_ms + MINUTE_MS
    for _ in range(0, JOBS, 1_000):
        unchecked.do(command)
    spent = cost_of_drain(unchecked, monkeypatch)
    assert spent.rows_written < 0.24, "pages of heads, and chunks of the due index"
    assert spent.pages < 0.052


def test_a_large_ack_is_encoded_as_columns_instead_of_messages() -> None:
    executions = range(1, BATCH + 1)
    size = ack_command(1 << 40, executions, 1_800_000_000_000, 1_800_000_000_000).ByteSize()
    assert size < (3 * keys.ID_BYTES + 1) * BATCH


def test_new_queues_do_not_copy_the_counts_of_all_others(node: Node) -> None:
    counts = node.machine.ready_by_queue
    node.batch(*[create_command(queue=f"q{number}") for number in range(50)])
    assert node.fire() == Fired(50, more=False)
    assert node.machine.ready_by_queue is counts
    assert counts == {f"q{number}": 1 for number in range(50)}


@pytest.mark.suite("long")
@pytest.mark.parametrize(
    ("of", "by"), [("handler", "tenant"), ("handler", "concurrency_key"), ("concurrency_key", "tenant")]
)
def test_a_limit_costs_the_same_however_many_lanes_wait_for_it(
    node: Node, monkeypatch: pytest.MonkeyPatch, of: str, by: str
) -> None:
    limit = {"concurrency_key": "shared", "concurrency_limit": 2}
    if of == "handler":
        node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_HANDLER, name="h", concurrency=2))
        limit = {"concurrency_limit": 1} if by == "concurrency_key" else {}
    lanes = 600
    for number in range(lanes):
        node.create(1, due_ms=node.now_ms, handler="h", **{**limit, by: f"{number:03}"})
    node.fire()
    session = node.open_session(ttl_ms=3_600_000)
    leased = [(block.token, block.executions) for block in (node.lease(session, 10), node.lease(session, 10))]
    calls: Counter[str] = Counter()

    def counted(method: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any, **options: Any) -> Any:
            calls[method.__qualname__] += 1
            return method(*arguments, **options)

        return call

    for kind, name in ((Limits, "capacity"), (Ring, "add"), (Ring, "remove"), (Ring, "after")):
        monkeypatch.setattr(kind, name, counted(getattr(kind, name)))
    token, executions = leased[0]
    for execution in executions:
        node.ack(token, [execution])
        block = node.lease(session, 10)
        assert len(block.executions) == 1
        assert node.lease(session, 10).executions == ()
    assert sum(calls.values()) < lanes / 4, calls


def costs(directory: Path, jobs: int, tenants: int) -> dict[str, tuple[float, float]]:
    """Returns the calls and the rows written per execution, by command."""
    node = Node(directory)
    with closing(node.machine):
        session = node.open_session()
        create_mixed(node, jobs, tenants)
        spent: dict[str, tuple[float, float]] = {}

        def count(name: str, size: int, command: Any) -> None:
            node.machine.commit()
            calls = calls_of(lambda: node.do(command))
            spent[name] = calls / size, node.machine.dirty_ops / size

        count("fire", 1_000, command_pb2.Fire(shards=range(keys.SHARDS), limit=1_000))
        while node.machine.next_due_ms(range(keys.SHARDS)) is not None:
            node.fire()
        node.lease(session, jobs // 3)
        count("lease", 300, command_pb2.Lease(session=session, queues=["default"], limit=300))
        ((_, leased),) = node.effects.results
        assert isinstance(leased, Leased)
        count("ack", 300, ack_of(node, leased, list(range(300))))
        return spent


@pytest.mark.parametrize(("jobs", "tenants"), [(1_500, 30), (8_000, 3_000)])
def test_each_execution_takes_few_calls_and_rows_whatever_the_backlog(tmp_path: Path, jobs: int, tenants: int) -> None:
    spent = costs(tmp_path, jobs, tenants)
    for name, (most_calls, most_rows) in {"fire": (12.5, 0.08), "lease": (24, 0.05), "ack": (5.2, 0.15)}.items():
        calls, rows = spent[name]
        assert calls <= most_calls, spent
        assert rows <= most_rows, spent


@pytest.mark.parametrize("by", ["tenant", "concurrency_key"])
def test_a_lease_costs_the_same_however_many_lanes_wait(tmp_path: Path, by: str) -> None:
    def calls_of_lease(lanes: int) -> int:
        node = Node(tmp_path / str(lanes))
        with closing(node.machine):
            limit = {"concurrency_limit": 9} if by == "concurrency_key" else {}
            command = create_command(3 * lanes)
            command.profiles[:] = [profile(**{by: f"n{at}"}, **limit).SerializeToString() for at in range(lanes)]
            for at, job in enumerate(command.jobs):
                job.profile = at % lanes
            node.do(command)
            node.fire(3 * lanes)
            session = node.open_session()
            # The first round fills the caches of every lane.
            for _ in range(2):
                node.lease(session, lanes // 2)
            return calls_of(lambda: node.lease(session, 10))

    assert calls_of_lease(3_000) <= 1.1 * calls_of_lease(10)


@pytest.mark.parametrize(
    "settings",
    [{}, {"start_deadline_ms": MINUTE_MS}, {"overlap": job_pb2.OVERLAP_POLICY_QUEUE}],
    ids=["plain", "deadline", "queue"],
)
def test_jobs_with_schedules_and_policies_of_their_own_fire_together(node: Node, settings: dict[str, Any]) -> None:
    node.batch(*[create_command(every_ms=MINUTE_MS + at, **settings) for at in range(200)])
    assert calls_of(node.fire) < 66 * 200
    assert node.machine.ready_by_queue[QUEUE] == 200
    assert [node.job(at + 1).scheduled_for_ms - node.now_ms for at in range(200)] == [
        MINUTE_MS + at for at in range(200)
    ]
