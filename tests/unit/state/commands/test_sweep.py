"""A sweep removes unused profiles, schedules and names, and keeps used ones whatever happens between its steps."""

import itertools
from collections.abc import Callable
from pathlib import Path

import pytest

from raftsched.dispatch.worker_messages import lease_message
from raftsched.internal.v1 import command_pb2
from raftsched.state.commands import retention
from raftsched.state.results import Done, JobChanged, Leased, Reclaimed, Rejected
from raftsched.store import id_columns
from raftsched.v1 import job_pb2, limit_pb2
from tests.unit.state.support import backfills
from tests.unit.state.support.machines import MINUTE_MS, QUEUE, Node, minutely
from tests.unit.state.support.sealed import SealedNode
from tests.unit.state.support.updates import update

INTERNED = ("profiles", "profile_ids", "schedules", "schedule_ids", "ticks", "interned")
QUEUES = job_pb2.OVERLAP_POLICY_QUEUE


def step(node: Node, limit: int = 1_000) -> Reclaimed:
    return node.want(Reclaimed, command_pb2.Sweep(limit=limit))


def sweep(node: Node, limit: int = 1_000) -> None:
    while node.machine.sweep_is_due():
        step(node, limit)
    node.check()


def delete(node: Node, *jobs: int) -> None:
    for job in jobs:
        node.want(JobChanged, command_pb2.DeleteJob(job=job))


def interned(node: Node) -> dict[str, int]:
    return {name: len(node.table(name)) for name in INTERNED if node.table(name)}


def come_and_go(node: Node, name: str) -> None:
    """Creates jobs with unique names and a unique schedule, runs them once, and deletes them."""
    jobs = [
        job
        for handler, priority in (("a", 0), ("b", 0), ("b", 1))
        for job in node.create(
            namespace=name,
            queue=name,
            tenant=name,
            handler=name + handler,
            priority=priority,
            concurrency_key=name,
            concurrency_limit=5,
            expression=f"{node.machine.applied_index} * * * *",
            ticks_ms=[node.now_ms + MINUTE_MS, node.now_ms + 2 * MINUTE_MS],
        )
    ]
    node.advance(MINUTE_MS)
    node.fire()
    assert node.machine.ready_by_queue[name] == 3
    session = node.open_session(name)
    leased = node.lease(session, 10, name)
    assert len(leased.executions) == 3
    node.ack(leased.token, leased.executions)
    node.do(command_pb2.CloseSession(session=session))
    delete(node, *jobs)


def items_in(value: object, seen: set[int]) -> int:
    """Counts the items of all containers that are reachable from the state machine."""
    if id(value) in seen:
        return 0
    seen.add(id(value))
    if isinstance(value, dict | list | set):
        return sum(1 + items_in(item, seen) for item in (value.values() if isinstance(value, dict) else value))
    if type(value).__module__.startswith("raftsched.state"):
        return sum(items_in(item, seen) for item in getattr(value, "__dict__", {}).values())
    return 0


def test_neither_store_nor_memory_grows_with_names_that_come_and_go(node: Node) -> None:
    sizes = []
    for number in range(12):
        come_and_go(node, f"customer-{number}")
        sweep(node, 25)
        assert not interned(node)
        assert not node.machine.ready_by_queue
        # A node's TimingsLoop takes these every few seconds.
        node.machine.job_metrics.timings.clear()
        sizes.append((len(node.table("meta")), items_in(node.machine, set())))
    assert set(sizes[6:]) <= set(sizes[:6])


def test_a_name_works_again_after_its_removal(node: Node) -> None:
    for _ in range(2):
        come_and_go(node, "seasonal")
        sweep(node)
    assert node.machine.counters.queues == 2


def test_the_garbage_of_a_release_without_sweeps_is_removed(tmp_path: Path) -> None:
    earlier = SealedNode(tmp_path / "earlier", level=1)
    earlier.create(ticks_ms=minutely(3, first=10))
    come_and_go(earlier, "old")
    with earlier.converted() as converted:
        assert len(converted.table("profiles")) == 4
        sweep(converted)
        assert len(converted.table("profiles")) == len(converted.table("schedules")) == 1
        assert not any(b"old" in key + value for key, value in converted.table("interned"))


def test_creating_and_running_jobs_asks_for_no_sweep(node: Node) -> None:
    step(node)
    leased = node.run(node.open_session(), 20)
    node.ack(leased.token, leased.executions)
    assert not node.machine.sweep_is_due()
    node.advance(MINUTE_MS)
    node.reclaim_all(age_ms=1_000)
    sweep(node)
    assert not interned(node)


def test_a_name_that_a_limit_uses_is_not_removed(node: Node) -> None:
    node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_QUEUE, name=QUEUE, concurrency=1))
    delete(node, *node.create())
    sweep(node)
    assert interned(node) == {"interned": 2}
    node.do(command_pb2.DeleteLimit(scope=limit_pb2.LIMIT_SCOPE_QUEUE, name=QUEUE))
    sweep(node)
    assert not interned(node)


def test_a_step_writes_no_more_rows_than_its_limit_allows(node: Node) -> None:
    delete(node, *node.create(200, tenants=[f"t{number}" for number in range(200)], ticks_ms=minutely(1_000)))
    while node.machine.sweep_is_due():
        before = node.machine.dirty_ops
        step(node, 100)
        assert node.machine.dirty_ops - before <= 120
    assert not interned(node)


def test_marking_ends_once_every_row_is_found_in_use(node: Node) -> None:
    delete(node, node.create(2_000)[0])
    assert [step(node, 100).done for _ in range(2)] == [False, True]


def test_a_sweep_ends_even_if_jobs_are_created_faster_than_it_scans(node: Node) -> None:
    delete(node, *node.create(handler="gone"))
    for _ in range(30):
        node.create(30)
        if step(node, 10).done:
            break
    assert not node.machine.sweep_is_due()


def test_late_ticks_for_a_removed_schedule_change_nothing(node: Node) -> None:
    delete(node, *node.create(ticks_ms=minutely(2)))
    sweep(node)
    node.create(ticks_ms=minutely(2))
    before = node.dump()
    node.want(Done, command_pb2.ExtendTicks(schedule=1, after_ms=minutely(2)[-1], ticks_ms=minutely(2, first=3)))
    assert node.dump() == before


def test_a_lease_can_be_sent_after_its_profile_is_gone(node: Node) -> None:
    (job,), session = node.create(handler="brief"), node.open_session()
    node.fire()
    leased, *_ = node.batch(
        command_pb2.Lease(session=session, queues=[QUEUE], limit=1),
        command_pb2.CloseSession(session=session),
        command_pb2.DeleteJob(job=job),
        command_pb2.Sweep(limit=1_000),
    )
    assert not interned(node)
    assert isinstance(leased, Leased)
    assert lease_message(leased)[0].lease_batch.kinds[0].handler == "brief"


# Each of these functions prepares a store, and returns the commands to apply in the middle of a sweep.
Meanwhile = Callable[[], object]


def same_job_again(node: Node) -> Meanwhile:
    delete(node, *node.create(ticks_ms=minutely(25)))
    return lambda: node.create(ticks_ms=minutely(25))


def same_names_in_another_profile(node: Node) -> Meanwhile:
    delete(node, *node.create())
    return lambda: node.create(priority=3)


def firing_and_update(node: Node) -> Meanwhile:
    (job,) = node.create(every_ms=MINUTE_MS)
    return lambda: (node.fire(), node.want(JobChanged, update(node, job, handler="renamed")))


def backfill_into_the_overlap_queue(node: Node) -> Meanwhile:
    (job,) = node.create(ticks_ms=minutely(2), overlap=QUEUES, priority=5)
    assert not isinstance(node.do(backfills.create(node, job, backfills.earlier(3))), Rejected)
    return lambda: (node.advance(5_000), node.tick())


def replay_of_the_last_user(node: Node) -> Meanwhile:
    (job,) = node.create(every_ms=10 * MINUTE_MS, overlap=QUEUES)
    node.fire()
    leased = node.lease(node.open_session())
    node.fail(leased.token, leased.executions, permanent=True)
    node.want(JobChanged, update(node, job, max_attempts=9, overlap=QUEUES))

    def replay() -> None:
        node.do(command_pb2.ReplayDeadLetters(executions=id_columns.pack_ids(leased.executions)))
        node.advance(2_000)
        assert node.reclaim_all(age_ms=1_000) == 1

    return replay


@pytest.mark.parametrize(
    "prepare",
    [
        same_job_again,
        same_names_in_another_profile,
        firing_and_update,
        backfill_into_the_overlap_queue,
        replay_of_the_last_user,
    ],
)
def test_a_row_that_gains_a_reference_during_any_step_is_kept(
    tmp_path: Path, prepare: Callable[[Node], Meanwhile]
) -> None:
    for steps in itertools.count(1):
        node = Node(tmp_path / str(steps))
        delete(node, *node.create(handler="unused"))
        meanwhile = prepare(node)
        is_done = any(step(node, 1).done for _ in range(steps))
        meanwhile()
        sweep(node)
        node.machine.close()
        if is_done:
            break


def test_a_replica_that_restarts_at_every_step_stays_equal(node: Node, tmp_path: Path) -> None:
    node.create(30, tenants=["a", "b"], ticks_ms=minutely(3, first=10))
    for _ in range(2):
        come_and_go(node, "guest")
        step(node, 80)
    sweep(node, 15)
    other = Node(tmp_path / "other", node_id=2)
    for entry in node.entries:
        other.apply(entry)
        other.machine.commit()
        other.reopen()
    assert other.machine.digest == node.machine.digest
    other.machine.close()


def test_retention_requests_sweeps_in_proportion_to_its_removals(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retention, "SWEPT_AT_ONCE", 100)
    (lasting, *_), session = node.create(300, due_ms=node.now_ms + 60 * MINUTE_MS), node.open_session()
    leased = node.run(session, 64)
    node.ack(leased.token, leased.executions)
    node.advance(MINUTE_MS)
    sweep(node)
    swept_after = []
    for count in range(1, 65):
        assert node.want(Reclaimed, command_pb2.Reclaim(limit=1, age_ms=1_000)).removed == 1
        if node.machine.sweep_is_due():
            swept_after.append(count)
            sweep(node)
    assert swept_after == [32, 64]
    delete(node, lasting)
    assert node.machine.sweep_is_due()
