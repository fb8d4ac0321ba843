"""A spawn's children come from exactly one list, and are created once."""

from pathlib import Path
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField, LeaseOver
from raftsched.state.queries.children import counts_of, some_unfinished
from raftsched.state.results import Spawned
from raftsched.store.executions import families
from tests.unit.state.support.machines import SNOOZED, SUCCEEDED, Node, replayed
from tests.unit.state.support.parents import CHILDREN, Parent


def test_the_first_complete_upload_of_a_key_wins(node: Node) -> None:
    parent = Parent(node)
    assert parent.spawn(0, last=False) == Spawned()
    assert not node.table("families")
    parent.spawn(2, last=False, handler="lost")
    late = parent.page(1, offset=2)
    parent.lose_lease()
    node.refused(LeaseOver, late)
    parent.spawn(2, last=False, handler="abandoned")
    for _ in range(2):
        assert parent.spawn(1, upload=2, last=False, handler="a") == Spawned()
    assert node.refused(InvalidField, parent.page(1, offset=2)).field == "upload"
    assert node.refused(InvalidField, parent.page(1, upload=2, offset=2)).field == "offset"
    assert node.machine.count_jobs() == 1
    assert parent.spawn(2, upload=2, offset=1, handler="b") == Spawned(1, 3)
    parent.lose_lease()
    assert parent.spawn(7) == Spawned(1, 3)
    assert [child.handler for child in parent.children()] == ["a", "b", "b"]
    assert not list(families.scan(node.machine.view(), families.PAGE))


def test_the_end_of_a_parent_discards_its_incomplete_upload(node: Node) -> None:
    parent = Parent(node)
    parent.spawn(2, last=False)
    parent.finish()
    assert parent.state == SUCCEEDED
    assert [key[:1] for key, _ in node.table("families")] == [families.BY_EXECUTION, families.OWN, families.BY_JOB]


@pytest.mark.suite("long")
def test_a_large_spawn_is_created_in_steps_that_survive_a_restart(node: Node, tmp_path: Path) -> None:
    parent = Parent(node)
    for page in range(5):
        parent.spawn(1_000, offset=page * 1_000, last=page == 4, payloads=[b"x"] * 1_000)
    assert node.machine.count_jobs() < 5_000
    assert counts_of(node.machine.view(), parent.id) == (5_000, 5_000, 0, 0)
    node.machine.commit()
    node.reopen()
    while (node.machine.next_deadline_ms() or families.NEVER_MS) <= node.now_ms:
        node.tick()
    assert [child.job_id for child in parent.children(700)] == list(range(2, 5_002))
    other = replayed(node, tmp_path / "other")
    assert other.machine.digest == node.machine.digest
    other.machine.close()


def test_children_are_listed_in_order_with_results_and_errors(node: Node) -> None:
    parent = Parent(node)
    parent.spawn(3, "a")
    (stranger,) = node.create(due_ms=node.now_ms + 1)
    parent.spawn(0, "none")
    parent.spawn(1, "b")
    parent.run_children(2)
    parent.run_children(1, fail=True)
    found = [(one.key, one.position, one.result, one.error) for one in parent.children(1, with_results=True)]
    assert found == [("a", 0, b"2", ""), ("a", 1, b"3", ""), ("a", 2, b"", "boom"), ("b", 0, b"", "")]
    assert [one.position for one in parent.children(failed_only=True)] == [2]
    assert [len(parent.children(spawn=number)) for number in (1, 2, 3)] == [3, 0, 1]
    assert some_unfinished(node.machine.view(), families.spawns(node.machine.view(), parent.id), 5) == [stranger + 1]
    assert [families.parent_of(node.machine.view(), stranger + by) is None for by in (-1, 0, 1)] == [False, True, False]


def test_children_keep_the_trace_context_of_their_page(node: Node) -> None:
    parent = Parent(node)
    node.do(command_pb2.Command(spawn_children=parent.page(2, last=False), trace="context"))
    parent.spawn(0, offset=2)
    assert [value for _, value in node.table("traces")] == [b"context"] * 2


@pytest.mark.parametrize(
    "odd", [{"names": ["n"]}, {"every_ms": 1_000}, {"dependency_rule": 1}, {"namespace": "other"}, {"due_ms": -1}]
)
def test_a_child_must_be_a_plain_one_off_of_the_namespace(node: Node, odd: dict[str, Any]) -> None:
    node.refused(InvalidField, Parent(node).page(1, **odd))


def test_children_and_spawns_are_limited(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CHILDREN_MAX", 5)
    monkeypatch.setattr(limits, "SPAWNS_MAX", 2)
    parent = Parent(node)
    parent.spawn(3, "a")
    assert node.refused(InvalidField, parent.page(3, "b", last=False)).metadata["limit"] == "5"
    parent.spawn(2, "b")
    assert node.refused(InvalidField, parent.page(0, "c")).metadata["limit"] == "2"


def test_the_deepest_child_cannot_spawn_and_its_end_reaches_the_root(node: Node) -> None:
    parent = Parent(node)
    root = parent.id
    for _ in range(limits.CHILD_DEPTH_MAX):
        parent.spawn(1)
        parent.finish()
        parent.lease(CHILDREN)
    node.refused(InvalidField, parent.page(1))
    assert node.state_of(root) == SNOOZED
    parent.finish()
    assert node.state_of(root) == SUCCEEDED


def test_a_rewind_during_an_upload_moves_relative_times_only(node: Node) -> None:
    parent, before_ms = Parent(node), node.now_ms
    page = parent.page(3, last=False, due_ms=before_ms + 5_000)
    page.create.jobs[0].due_ms = before_ms
    page.create.delayed.append(1)
    node.do(page)
    node.rewind(60_000)
    parent.spawn(1, offset=3, due_ms=node.now_ms)
    times = [node.job(child.job_id).scheduled_for_ms for child in parent.children()]
    assert times == [node.now_ms, node.now_ms + 5_000, before_ms + 5_000, node.now_ms]
