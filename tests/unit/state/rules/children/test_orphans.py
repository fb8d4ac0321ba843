"""An overlap policy counts a run while the children of a failed parent in its tree are unfinished."""

import copy

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.store import keys
from raftsched.store.executions import journals
from raftsched.v1 import job_pb2
from tests.unit.state.support import remains
from tests.unit.state.support.machines import QUEUE, Node
from tests.unit.state.support.parents import CHILDREN, Parent

SKIP = {"overlap": job_pb2.OVERLAP_POLICY_SKIP}
QUEUED = {"overlap": job_pb2.OVERLAP_POLICY_QUEUE, "overlap_limit": 1}
LIMITED = {"overlap": job_pb2.OVERLAP_POLICY_ALLOW, "overlap_limit": 1}


def failed_run(node: Node, policy: dict[str, int], *, strict: bool = True) -> Parent:
    root = Parent(node, every_ms=1_000, **policy)
    root.spawn(1)
    root.check(through_spawn=1, timeout_ms=0, strict=strict)
    node.fail(root.token, [root.id], permanent=True)
    return root


def starts(root: Parent, after_ms: int = 1_000) -> bool:
    root.node.advance(after_ms)
    root.node.fire()
    return bool(root.node.lease(root.session, 1, QUEUE).executions)


@pytest.mark.parametrize("policy", [SKIP, QUEUED, LIMITED])
def test_the_next_run_waits_for_the_last_descendant(node: Node, policy: dict[str, int]) -> None:
    root = failed_run(node, policy)
    assert not starts(root)
    (child := copy.copy(root)).lease(CHILDREN)
    child.spawn(1)
    node.fail(child.token, [child.id], permanent=True)
    assert not starts(root)
    root.run_children(1)
    assert starts(root, 0 if policy is QUEUED else 1_000)
    assert not starts(root)


def test_a_replayed_child_counts_until_its_parent_is_discarded(node: Node) -> None:
    root = failed_run(node, SKIP)
    root.run_children(1, fail=True)
    node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(root.id + 1)))
    assert not starts(root)
    node.do(command_pb2.DiscardDeadLetters(executions=keys.pack_id(root.id)))
    assert starts(root)


def test_a_deferred_run_starts_although_a_further_orphan_has_appeared(node: Node) -> None:
    root = Parent(node, every_ms=1_000, **SKIP)
    node.fail(root.token, [root.id], permanent=True)
    replay = command_pb2.ReplayDeadLetters(executions=keys.pack_id(root.id))
    node.advance(1_000)
    root.lease()
    root.spawn(1)
    node.do(replay)
    (child := copy.copy(root)).lease(CHILDREN)
    child.spawn(1)
    node.fail(child.token, [child.id], permanent=True)
    node.fail(root.token, [root.id], permanent=True)
    root.run_children(1)
    assert starts(root, 0)


def test_replace_cancels_the_orphans(node: Node) -> None:
    root = failed_run(node, {"overlap": job_pb2.OVERLAP_POLICY_REPLACE})
    assert starts(root)
    assert [child.state for child in root.children()] == [job_pb2.JOB_STATE_CANCELLED]


def test_a_handler_that_is_not_strict_overlaps_with_a_warning(node: Node) -> None:
    root = failed_run(node, SKIP, strict=False)
    assert starts(root)
    assert "overlap" in journals.of_execution(node.machine.view(), root.id).warning


@pytest.mark.parametrize("deletes", [False, True])
def test_nothing_remains(node: Node, deletes: bool) -> None:
    assert not starts(failed_run(node, QUEUED))
    assert remains.check(node.machine, deletes=deletes) == {}
