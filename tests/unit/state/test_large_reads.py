"""Commands and queries read a large value only if they need it, and count what they read."""

import tracemalloc
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField, JobStateForbids
from raftsched.model.limits import DAY_MS, SMALL_PAYLOAD_MAX_BYTES
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands import dead_letters
from raftsched.state.commands import update as updating
from raftsched.state.queries.children import list_children
from raftsched.state.queries.executions import get_execution, get_result
from raftsched.state.queries.jobs import get_job, get_listed_job, get_whole_job
from raftsched.state.queries.occurrences import queued_ms
from raftsched.state.queries.search.jobs import by_id
from raftsched.state.results import BulkActionCreated, JobChanged, Reclaimed, Replayed, Triggered
from raftsched.state.rules.jobs.bulk_actions import get_action
from raftsched.store import keys
from raftsched.v1 import bulk_pb2, job_pb2
from tests.unit.state.support import remains
from tests.unit.state.support.machines import Node, ack_command, replayed
from tests.unit.state.support.parents import CHILDREN, Parent
from tests.unit.state.support.updates import etag, update

LARGE = bytes(2 << 20)


class NodeWithNewWorkers(Node):
    def open_session(self, *queues: str, ttl_ms: int = 10_000, worker: str = "w") -> int:
        session = super().open_session(*queues, ttl_ms=ttl_ms, worker=worker)
        self.do(command_pb2.NameHandlers(session=session, accepts_large_payloads=True))
        return session


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    made = NodeWithNewWorkers(tmp_path / "node")
    yield made
    made.machine.close()


@contextmanager
def reading_nothing_large() -> Iterator[None]:
    """Any read of a value allocates its size."""
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < len(LARGE)
    finally:
        tracemalloc.stop()


def first_slice(node: Node, kind: bulk_pb2.BulkKind, items: Sequence[int]) -> int:
    """Returns how many of the items the first slice of a new bulk action changes."""
    action = bulk_pb2.BulkAction(kind=kind).SerializeToString()
    node.want(BulkActionCreated, command_pb2.CreateBulkAction(action=action, key="k", fingerprint=bytes(16)))
    node.do(command_pb2.BulkSlice(action=1, items=items))
    return get_action(node.machine.view(), 1).status.changed


def triggered_dead_letters(node: Node, count: int, payload: bytes) -> Sequence[int]:
    (job,) = node.create(due_ms=node.now_ms + DAY_MS)
    node.batch(*[command_pb2.TriggerJob(job=job, payload=payload, ignore_overlap=True)] * count)
    leased = node.lease(node.open_session())
    node.fail(leased.token, leased.executions, permanent=True)
    assert len(leased.executions) == count
    return leased.executions


def test_only_a_whole_job_reads_a_large_payload(node: Node) -> None:
    (job,) = node.create(due_ms=node.now_ms + 1, payloads=[LARGE])
    command, view = update(node, job, priority=3), node.machine.view()
    whole = get_whole_job(view, job)
    assert whole is not None
    assert (whole.payload, whole.etag) == (LARGE, command.etag)
    with reading_nothing_large():
        listed = get_listed_job(view, job)
        assert listed is not None
        assert (listed.small_payload, listed.etag) == (b"", command.etag)
        assert get_job(view, job)
        node.want(JobChanged, command)
        node.want(JobChanged, command_pb2.DeleteJob(job=job))
    assert not node.table("payloads")


def test_the_etag_follows_a_payload_across_sizes(node: Node) -> None:
    (job,) = node.create(due_ms=node.now_ms + 1)
    etags = set()
    for payload in (LARGE, LARGE[1:] + b"x", bytes(SMALL_PAYLOAD_MAX_BYTES), LARGE, b""):
        node.want(JobChanged, update(node, job, payload=payload))
        node.check()
        etags.add(etag(node, job))
    assert len(etags) == 4


def test_an_overlap_queue_reads_a_payload_only_to_lease_it(node: Node) -> None:
    session = node.open_session()
    running = node.run(session, every_ms=DAY_MS, overlap=job_pb2.OVERLAP_POLICY_QUEUE)
    for payload in (LARGE + b"1", LARGE + b"2"):
        node.want(Triggered, command_pb2.TriggerJob(job=1, payload=payload))
    with reading_nothing_large():
        node.ack(running.token, running.executions)
    node.check()
    running = node.lease(session)
    assert running.payloads == [LARGE + b"1"]
    node.release(running.token, running.executions)
    (other,) = node.create(due_ms=node.now_ms + 1, priority=3)
    with reading_nothing_large():
        assert len(queued_ms(node.machine.view(), keys.pack_id(1))) == 1
        node.want(JobChanged, command_pb2.DeleteJob(job=other))
        assert node.want(Reclaimed, command_pb2.Sweep(limit=10_000)).removed
        node.want(JobChanged, command_pb2.DeleteJob(job=1))
    assert not node.table("execution_payloads")


def test_a_large_payload_from_an_overlap_queue_is_replayed(node: Node) -> None:
    session = node.open_session()
    running = node.run(session, every_ms=DAY_MS, overlap=job_pb2.OVERLAP_POLICY_QUEUE)
    node.want(Triggered, command_pb2.TriggerJob(job=1, payload=LARGE))
    node.ack(running.token, running.executions)
    running = node.lease(session)
    node.fail(running.token, running.executions, permanent=True)
    node.want(Replayed, command_pb2.ReplayDeadLetters(executions=keys.pack_id(running.executions[0])))
    assert node.lease(session).payloads == [LARGE]


def test_a_flow_and_its_retention_read_neither_payloads_nor_results(node: Node) -> None:
    parent = Parent(node, payloads=[LARGE])
    with reading_nothing_large():
        parent.spawn(2)
    node.fire()
    leased = node.lease(parent.session, 2, CHILDREN)
    command = ack_command(leased.token, leased.executions)
    command.blocks[0].results.extend([b"small", LARGE])
    node.do(command)
    assert [child.result for child in parent.children(with_results=True)] == [b"small", LARGE]
    with reading_nothing_large():
        assert len(list_children(node.machine.view(), parent.id, with_results=True, limit=10).children) == 1
        parent.check(through_spawn=1)
        parent.finish()
        for _ in range(3):
            node.advance(DAY_MS)
            node.reclaim_all(age_ms=1_000)
    assert not node.table("payloads") + node.table("execution_values")


def test_the_result_of_a_parent_that_returned_early_is_read_only_to_end_it(node: Node) -> None:
    parents = [Parent(node) for _ in range(6)]
    for parent in parents:
        parent.spawn(1)
        parent.finish(LARGE)
    with reading_nothing_large():
        assert get_execution(node.machine.view(), parents[0].id)
        node.rewind(1_000)
        while node.machine.rewind.phase:
            node.tick()
    parents[0].run_children(len(parents))
    assert [parent.state for parent in parents].count(ExecutionState.SUCCEEDED) == 3
    node.tick()
    assert [get_result(node.machine.view(), parent.id)[0] for parent in parents] == [LARGE] * len(parents)


def test_a_slice_counts_the_same_bytes_on_every_replica(node: Node, tmp_path: Path) -> None:
    dead = triggered_dead_letters(node, 8, bytes(SMALL_PAYLOAD_MAX_BYTES))
    node.machine.commit()
    node.reopen()
    assert first_slice(node, bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS, dead) == 5
    with closing(replayed(node, tmp_path / "other").machine) as other:
        assert other.digest == node.machine.digest


def test_a_search_counts_the_bytes_that_its_matches_read(node: Node) -> None:
    node.create(2, payloads=[bytes(200 << 10)] * 2)
    scan = by_id(view := node.machine.view(), job_pb2.JobFilter(), 0)
    first = next(scan)
    get_listed_job(view, 1)
    assert first.cost < 200 <= next(scan).cost


def test_an_atomic_command_copies_few_large_payloads(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    payload = bytes(SMALL_PAYLOAD_MAX_BYTES + 1)
    monkeypatch.setattr(dead_letters, "_COPIED_MAX_BYTES", len(payload))
    monkeypatch.setattr(updating, "_KEEP_BYTES", len(payload))
    first, second = map(keys.pack_id, triggered_dead_letters(node, 2, payload))
    node.refused(InvalidField, both := command_pb2.ReplayDeadLetters(executions=first + second))
    node.want(Replayed, command_pb2.ReplayDeadLetters(executions=first))
    node.want(Replayed, both)
    (job,) = node.create(due_ms=node.now_ms + DAY_MS, payloads=[payload])
    node.batch(*[command_pb2.TriggerJob(job=job, ignore_overlap=True)] * 2)
    node.refused(JobStateForbids, update(node, job, payload=b"new"))
    node.check()


def test_a_bulk_delete_removes_every_kind_of_history_in_its_slice(node: Node) -> None:
    parent = Parent(node, payloads=[LARGE])
    parent.spawn(2)
    parent.run_children(2)
    parent.finish(LARGE)
    triggered_dead_letters(node, 2, LARGE)
    node.create(8, payloads=[bytes(5_000)] * 8)
    node.fire()
    with reading_nothing_large():
        assert first_slice(node, bulk_pb2.BULK_KIND_DELETE_JOBS, range(12, 0, -1)) == 12
    assert not node.table("executions")
    node.check()
    assert remains.check(node.machine, deletes=False) == {}
