"""A create fires its due jobs itself, with the outcome of a Fire right after it."""

from contextlib import closing
from pathlib import Path

import pytest

from raftsched.dispatch.fire_loop import let_create_fire
from raftsched.internal.v1.command_pb2 import Command, CreateJobs, Fire
from raftsched.state.commands import fire
from tests.unit.state.support.job_keys import send_command
from tests.unit.state.support.machines import ALL_SHARDS, START_MS, Node, create_command
from tests.unit.state.support.parents import CHILDREN, Parent


def firing(create: CreateJobs, below: int = 1_000) -> CreateJobs:
    copy = CreateJobs(fire_below=below)
    copy.MergeFrom(create)
    return copy


def fired_jobs(node: Node) -> list[int]:
    return [node.execution(one + 1).job for one in range(node.machine.counters.executions)]


def due_at(*offsets_ms: int) -> CreateJobs:
    create = create_command(len(offsets_ms))
    for job, offset_ms in zip(create.jobs, offsets_ms, strict=True):
        job.due_ms = START_MS + offset_ms
    return create


def test_the_outcome_is_that_of_a_separate_fire(tmp_path: Path) -> None:
    one, other = Node(tmp_path / "one"), Node(tmp_path / "other")
    with closing(one.machine), closing(other.machine):
        for create in (
            send_command(["k", "l"]),
            send_command(["k", "m", "m"]),
            send_command(["k", "n"]),
            due_at(0, 9_000, -5, 0, 1),
            create_command(20, due_ms=START_MS - 500, jitter_ms=1_000),
            create_command(2, due_ms=START_MS, start_deadline_ms=5_000),
            create_command(2, due_ms=START_MS - 9_000, start_deadline_ms=5_000),
            create_command(3, concurrency_key="c", concurrency_limit=1),
        ):
            assert one.do(firing(create)) == other.batch(create, Fire(shards=ALL_SHARDS, limit=1_000))[0]
            for table in ("jobs", "executions", "due", "deadlines", "job_keys", "skipped"):
                assert one.table(table) == other.table(table)
            one.check()
            for node in (one, other):
                node.lease(node.open_session(), 1)


def test_due_jobs_never_reach_the_stored_index(node: Node) -> None:
    node.do(firing(due_at(0, -1, 0)))
    assert fired_jobs(node) == [2, 1, 3]
    assert node.store.tables.due not in node.store.written


def test_children_are_ready_as_soon_as_they_are_spawned(node: Node) -> None:
    let_create_fire(command := Command(spawn_children=Parent(node).page(3, "")))
    node.do(command.spawn_children)
    assert node.machine.ready_by_queue[CHILDREN] == 3


def test_older_due_jobs_go_first_and_steady_creates_catch_up(node: Node) -> None:
    node.create(150)
    node.do(firing(due_at(0)))
    assert fired_jobs(node) == [*range(1, 102)]
    node.do(firing(due_at(0)))
    assert fired_jobs(node) == [*range(1, 153)]


def test_the_creates_of_one_entry_share_a_bound_on_older_jobs(node: Node) -> None:
    node.create(500)
    node.batch(*[firing(due_at(0))] * 4)
    assert fired_jobs(node) == [*range(1, 102)]


def test_a_large_create_leaves_its_newest_jobs_in_the_index(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fire, "MAX_FIRED_BY_CREATE", 2)
    node.do(firing(due_at(0, 0, -1, 0)))
    assert fired_jobs(node) == [3, 1]
    node.fire()
    assert fired_jobs(node) == [3, 1, 2, 4]


@pytest.mark.parametrize(("has_workers", "ready"), [(False, 3), (True, 6)])
def test_each_queue_with_a_worker_has_its_own_bound(node: Node, has_workers: bool, ready: int) -> None:
    if has_workers:
        node.open_session("a", "b")
    for queue in "ab" * 10:
        node.do(firing(create_command(queue=queue), below=3))
    assert node.machine.total_ready == ready
