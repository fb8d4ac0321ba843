"""A wait ends with its children or its timeout, and costs the execution nothing."""

from pathlib import Path

import pytest

from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.state.results import WaitChecked
from raftsched.store.executions import families
from raftsched.v1.child_pb2 import (
    WAIT_OUTCOME_CHILD_FAILED,
    WAIT_OUTCOME_DONE,
    WAIT_OUTCOME_SUSPEND,
    WAIT_OUTCOME_TIMED_OUT,
)
from tests.unit.state.support.machines import ALL_SHARDS, MINUTE_MS, PENDING, SNOOZED, SUCCEEDED, Node, cancel_command
from tests.unit.state.support.parents import Parent
from tests.unit.state.support.sealed import SealedNode


def test_the_last_child_wakes_its_parent(node: Node) -> None:
    parent = Parent(node, max_attempts=1)
    parent.spawn(3)
    parent.suspend()
    parent.run_children(2, fail=True)
    assert node.machine.next_due_ms(ALL_SHARDS) == families.NEVER_MS
    parent.run_children(1)
    parent.lease()
    assert node.do(parent.wait()) == WaitChecked(WAIT_OUTCOME_DONE, families.Counts(3, 0, 1, 2))
    parent.finish()
    assert (parent.state, node.execution(parent.id).attempt) == (SUCCEEDED, 1)


def test_a_wake_up_before_the_snooze_is_kept(node: Node) -> None:
    parent = Parent(node)
    parent.spawn(1)
    assert parent.check() == WAIT_OUTCOME_SUSPEND
    parent.run_children(1)
    parent.snooze()
    assert parent.state == PENDING


def test_fail_fast_ends_at_the_first_failure_among_its_own_spawns(node: Node) -> None:
    parent, second = Parent(node), {"after_spawn": 1, "through_spawn": 2, "fail_fast": True}
    parent.spawn(1, "a")
    parent.spawn(2, "b")
    parent.suspend(**second)
    parent.run_children(1, fail=True)
    assert parent.state == SNOOZED
    parent.run_children(1, fail=True)
    parent.lease()
    assert parent.check(**second) == WAIT_OUTCOME_CHILD_FAILED


def test_children_that_never_start_count_as_failed(node: Node) -> None:
    parent = Parent(node)
    parent.spawn(2, start_deadline_ms=1_000)
    parent.suspend(timeout_ms=1_000)
    node.do(cancel_command(parent.job + 1))
    node.advance(1_000)
    # One Fire takes both the parent's timeout and its last child.
    parent.lease()
    assert parent.check(timeout_ms=1_000) == WAIT_OUTCOME_DONE
    assert [one.error for one in parent.children(failed_only=True)] == ["cancelled", "missed its start deadline"]


def test_a_timeout_counts_from_the_first_check_and_is_remembered(node: Node) -> None:
    parent = Parent(node)
    parent.spawn(0, "earlier")
    parent.spawn(1)
    parent.check(timeout_ms=1_000)
    node.advance(600)
    parent.lose_lease()
    assert parent.check(through_spawn=1) == WAIT_OUTCOME_DONE
    parent.suspend(timeout_ms=1_000)
    node.advance(400)
    parent.lease()
    assert parent.check(timeout_ms=1_000) == WAIT_OUTCOME_TIMED_OUT
    parent.run_children(1)
    assert parent.check(timeout_ms=1_000) == WAIT_OUTCOME_TIMED_OUT
    assert parent.check(repeat=1) == WAIT_OUTCOME_DONE


def test_odd_waits_and_too_many_are_refused(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "JOURNAL_MAX_ENTRIES", 1)
    assert_odd_waits_and_a_second_are_refused(node, Parent(node))


def test_a_lease_without_a_journal_has_a_limit_on_timeouts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "TIMED_OUT_WAITS_MAX", 1)
    parent = Parent(old := SealedNode(tmp_path, 4))
    with old.converted() as parent.node:
        assert_odd_waits_and_a_second_are_refused(parent.node, parent)


def assert_odd_waits_and_a_second_are_refused(node: Node, parent: Parent) -> None:
    assert parent.check(signal="a", timeout_ms=0) == WAIT_OUTCOME_TIMED_OUT
    node.refused(InvalidField, parent.wait(signal="b", timeout_ms=0))
    node.refused(InvalidField, parent.wait(signal="b", fail_fast=True))
    node.refused(InvalidField, parent.wait(through_spawn=1))
    node.refused(InvalidField, parent.wait(timeout_ms=-1))


def test_waiting_does_not_use_up_max_elapsed(node: Node) -> None:
    parent = Parent(node, max_elapsed_ms=1_000)
    parent.lose_lease()
    parent.spawn(1)
    parent.suspend()
    node.advance(2_000)
    parent.run_children(1)
    parent.lease()
    assert parent.check() == WAIT_OUTCOME_DONE


def test_a_rewind_moves_only_waits_with_a_timeout(node: Node) -> None:
    node.advance(60 * MINUTE_MS)
    timed, endless = Parent(node), Parent(node)
    timed.suspend(signal="s", timeout_ms=1_000)
    endless.suspend(signal="s")
    node.rewind(60 * MINUTE_MS)
    while node.machine.rewind.phase:
        node.tick()
    assert timed.state == SNOOZED
    node.advance(1_000)
    timed.lease()
    assert timed.check(signal="s", timeout_ms=1_000) == WAIT_OUTCOME_TIMED_OUT
    assert node.execution(endless.id).changed_ms == families.NEVER_MS
