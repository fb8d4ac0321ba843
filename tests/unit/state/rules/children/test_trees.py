"""Cancel, replay, delete and retention treat a parent and its descendants as one tree."""

from collections.abc import Callable
from copy import copy
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import IllegalTransition, InvalidField, JobStateForbids, LeaseOver, NoRetryWaiting
from raftsched.model.limits import DAY_MS
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands import family_work
from raftsched.state.queries.bulk_search import find_items
from raftsched.state.queries.children import counts_of
from raftsched.state.results import Done, JobCancelled, JobChanged, JobsCreated, Rejected, Replayed
from raftsched.state.rules.executions import unfinished
from raftsched.store import keys
from raftsched.store.executions import families
from raftsched.v1 import bulk_pb2, child_pb2, job_pb2
from tests.unit.state.support import remains
from tests.unit.state.support.graphs import graph_command
from tests.unit.state.support.machines import START_MS, Node
from tests.unit.state.support.parents import CHILDREN, Parent
from tests.unit.state.support.updates import update

CANCELLED = ExecutionState.CANCELLED
LATER_MS = START_MS + 100 * DAY_MS


@pytest.fixture(autouse=True)
def slow_walks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes a walk take a log entry for each child, so that a few children behave like millions."""
    monkeypatch.setattr(family_work, "ROWS", 5)
    monkeypatch.setattr(family_work, "AT_ONCE", 1)


def finish_walks(node: Node) -> None:
    for _ in range(200):
        if not families.has_work(node.machine.view()):
            return
        node.tick()
    raise AssertionError("the walks do not end")


def next_child(parent: Parent) -> Parent:
    child = copy(parent)
    child.lease(CHILDREN)
    child.job = parent.node.execution(child.id).job
    return child


def die(parent: Parent) -> None:
    assert not parent.node.fail(parent.token, [parent.id], permanent=True)


def replay(parent: Parent) -> command_pb2.ReplayDeadLetters:
    return command_pb2.ReplayDeadLetters(executions=keys.pack_id(parent.id))


def discard(parent: Parent) -> command_pb2.DiscardDeadLetters:
    return command_pb2.DiscardDeadLetters(executions=keys.pack_id(parent.id))


def cancel_job(parent: Parent) -> command_pb2.CancelJob:
    return command_pb2.CancelJob(job=parent.job)


def cancel_execution(parent: Parent) -> command_pb2.CancelExecution:
    return command_pb2.CancelExecution(execution=parent.id)


def cancel_spawn(parent: Parent, spawn: int = 1) -> command_pb2.CancelChildren:
    return command_pb2.CancelChildren(execution=parent.id, token=parent.token, spawn=spawn)


def overlap(parent: Parent) -> command_pb2.TriggerJob:
    return command_pb2.TriggerJob(job=parent.job)


def start(parent: Parent) -> None:
    parent.node.start(parent.token, [parent.id])


def counts(parent: Parent) -> Any:
    return counts_of(parent.node.machine.view(), parent.id)


def expire(node: Node) -> None:
    node.advance(DAY_MS)
    node.reclaim_all(age_ms=1_000)


@pytest.mark.parametrize(
    ("before", "cancel"),
    [
        (start, cancel_job),
        (start, cancel_execution),
        (start, cancel_spawn),
        (Parent.suspend, cancel_job),
        (Parent.finish, overlap),
        (die, cancel_job),
        (die, cancel_execution),
        (die, discard),
    ],
)
def test_a_cancel_reaches_all_descendants_and_none_starts_meanwhile(
    node: Node, before: Callable[[Parent], None], cancel: Callable[[Parent], Any]
) -> None:
    root = Parent(node, every_ms=DAY_MS, overlap=job_pb2.OVERLAP_POLICY_REPLACE)
    root.spawn(8, last=False)
    root.spawn(4, offset=8, due_ms=START_MS + 1)
    root.run_children(8)
    node.advance(1)
    dead, returned, running = next_child(root), next_child(root), next_child(root)
    for child in (dead, returned, running):
        child.spawn(2)
    dead.spawn(1, "unfired", due_ms=LATER_MS)
    die(dead)
    returned.finish()
    node.fire()
    before(root)

    assert not isinstance(node.do(cancel(root)), Rejected)
    node.machine.commit()
    node.reopen()
    assert not node.lease(root.session, 100, CHILDREN).executions
    assert running.check() == child_pb2.WAIT_OUTCOME_SUSPEND
    assert isinstance(node.do(command_pb2.DeleteJob(job=root.job)), Rejected)
    finish_walks(node)
    assert (returned.state, running.state) == (CANCELLED, CANCELLED)
    assert (counts(root), counts(dead)) == ((12, 0, 8, 4), (3, 0, 0, 3))
    node.refused(LeaseOver, running.page(1, "more"))
    node.refused(IllegalTransition, replay(dead))
    assert remains.check(node.machine, deletes=cancel is cancel_job) == {}


@pytest.mark.parametrize(("replayed", "end"), [(0, ExecutionState.DEAD_LETTER), (1, ExecutionState.SUCCEEDED)])
@pytest.mark.parametrize("rewind_ms", [0, 1_000])
def test_a_childs_replay_does_not_change_which_failure_a_wait_has_shown(
    node: Node, replayed: int, end: int, rewind_ms: int
) -> None:
    parent = Parent(node)
    parent.spawn(2)
    children = shown, unshown = next_child(parent), next_child(parent)
    die(shown)
    if rewind_ms:
        node.rewind(rewind_ms)
    assert parent.check(fail_fast=True) == child_pb2.WAIT_OUTCOME_CHILD_FAILED
    die(unshown)
    node.want(Replayed, replay(children[replayed]))
    parent.run_children(1)
    parent.finish()
    assert parent.state == end


def test_failures_between_two_waits_are_shown_by_the_second_and_leave_no_rows(node: Node) -> None:
    parent = Parent(node)
    parent.spawn(10)
    replayed = next_child(parent)
    parent.run_children(1, fail=True)
    parent.check(fail_fast=True)
    parent.run_children(7, fail=True)
    die(replayed)
    parent.check(fail_fast=True)
    parent.run_children(1, fail=True)
    node.want(Replayed, replay(replayed))
    parent.run_children(1)
    parent.finish()
    assert parent.state == ExecutionState.DEAD_LETTER
    assert remains.check(node.machine, deletes=True) == {}


def test_the_workers_of_a_cancelled_parent_and_of_its_child_are_asked_to_stop(node: Node) -> None:
    root = Parent(node)
    root.spawn(1)
    child = next_child(root)
    node.want(JobCancelled, cancel_job(root))
    assert [one.executions for one in node.effects.leases_ended] == [[root.id], [child.id]]


@pytest.mark.parametrize("kind", [bulk_pb2.BULK_KIND_CANCEL_JOBS, bulk_pb2.BULK_KIND_CANCEL_EXECUTIONS])
def test_a_bulk_cancel_takes_a_tree_by_its_topmost_match(node: Node, kind: bulk_pb2.BulkKind) -> None:
    root = Parent(node)
    root.spawn(1)
    next_child(root).spawn(2)
    node.fire()
    for queue, expected in (("", [1]), (CHILDREN, [2])):
        action = bulk_pb2.BulkAction(kind=kind, newest_id=4)
        (action.jobs if kind == bulk_pb2.BULK_KIND_CANCEL_JOBS else action.executions).queue = queue
        items, passed = find_items(node.machine.view(), action, 0, limit=100, max_cost=10_000)
        assert (list(items), passed) == (expected, 4)


def test_a_cancelled_spawn_spares_the_others_and_does_not_fail_the_parent(node: Node) -> None:
    root = Parent(node)
    for key in "abc":
        root.spawn(3, key)
    node.refused(InvalidField, cancel_spawn(root, 4))
    node.want(Done, cancel_spawn(root, 2))
    root.finish()
    finish_walks(node)
    root.run_children(6)
    assert (root.state, counts(root)) == (ExecutionState.SUCCEEDED, (9, 0, 6, 3))


def test_a_cancel_waits_for_children_that_are_yet_to_be_created(node: Node) -> None:
    root = Parent(node)
    node.batch(root.page(3), cancel_execution(root))
    finish_walks(node)
    assert counts(root) == (3, 0, 0, 3)


def test_a_cancel_stops_a_running_parent_behind_a_long_history(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unfinished, "MAX_EXECUTIONS", 2)
    root = Parent(node, every_ms=DAY_MS, overlap=job_pb2.OVERLAP_POLICY_ALLOW)
    root.spawn(1)
    start(root)
    node.batch(*[overlap(root)] * 3)
    node.want(JobCancelled, cancel_job(root))
    finish_walks(node)
    assert (root.state, counts(root)) == (CANCELLED, (1, 0, 0, 1))
    assert remains.check(node.machine, deletes=False) == {}


def test_a_small_cancel_does_not_wait_for_a_large_one(node: Node) -> None:
    large, small = Parent(node), Parent(node)
    large.spawn(10)
    small.spawn(1)
    node.batch(cancel_execution(large), cancel_execution(small))
    node.tick()
    assert (counts(large).unfinished, counts(small).unfinished) == (9, 0)


def test_cancelling_a_finished_job_reaches_the_children_of_all_its_dead_letters(node: Node) -> None:
    root, dead = Parent(node, overlap=job_pb2.OVERLAP_POLICY_ALLOW), []
    for _ in range(3):
        root.spawn(1)
        die(root)
        dead.append(copy(root))
        node.do(overlap(root))
        root.lease()
    root.finish()
    node.refused(JobStateForbids, command_pb2.DeleteJob(job=root.job))
    node.want(JobCancelled, cancel_job(root))
    assert not node.lease(root.session, 100, CHILDREN).executions
    finish_walks(node)
    node.refused(IllegalTransition, replay(dead[0]))
    node.want(JobChanged, command_pb2.DeleteJob(job=root.job))


@pytest.mark.parametrize("action", [command_pb2.WORKFLOW_ACTION_CANCEL, command_pb2.WORKFLOW_ACTION_DELETE])
@pytest.mark.parametrize("before", [Parent.suspend, die])
def test_ending_a_workflow_cancels_the_children_of_its_steps(
    node: Node, action: command_pb2.WorkflowAction, before: Callable[[Parent], None]
) -> None:
    step = Parent(node)
    workflow, _ = node.want(JobsCreated, graph_command([[], [0]], names="ab")).job_ids
    step.lease()
    step.spawn(3)
    child = next_child(step)
    before(step)
    node.do(command_pb2.ChangeWorkflow(workflow={"id": workflow}, action=action))
    assert not node.lease(step.session, 100, CHILDREN).executions
    finish_walks(node)
    if action == command_pb2.WORKFLOW_ACTION_DELETE:
        assert node.machine.count_jobs() == 1
    else:
        assert child.state == CANCELLED
    assert remains.check(node.machine, deletes=False) == {}


@pytest.mark.parametrize("ending", [die, lambda root: root.node.do(cancel_job(root))])
def test_deleting_a_flow_deletes_its_descendants_in_slices(node: Node, ending: Callable[[Parent], None]) -> None:
    root = Parent(node)
    root.spawn(4)
    child = next_child(root)
    root.run_children(3)
    child.spawn(3)
    child.spawn(1, "unfired", due_ms=LATER_MS)
    running = next_child(child)
    die(child)
    ending(root)
    finish_walks(node)
    bystander = Parent(node)
    bystander.spawn(1, due_ms=LATER_MS)
    node.want(JobChanged, command_pb2.DeleteJob(job=root.job))
    assert node.machine.count_jobs() > 6
    finish_walks(node)
    assert node.machine.count_jobs() == 2
    assert node.fail(running.token, [running.id], permanent=True)
    assert remains.check(node.machine, deletes=False) == {}


def test_a_bulk_delete_leaves_the_children_of_a_dead_letter_to_their_parent(node: Node) -> None:
    root = Parent(node)
    root.spawn(2)
    root.run_children(2)
    die(root)
    action = bulk_pb2.BulkAction(kind=bulk_pb2.BULK_KIND_DELETE_JOBS, newest_id=3)
    assert [*find_items(node.machine.view(), action, 0, limit=10, max_cost=10_000)[0]] == [root.job]


def test_a_replay_keeps_successes_and_handled_timeouts_and_replays_dead_letters_at_every_depth(node: Node) -> None:
    root = Parent(node)
    root.spawn(7, last=False)
    root.spawn(1, offset=7, due_ms=START_MS + 1)
    assert root.check(timeout_ms=0) == child_pb2.WAIT_OUTCOME_TIMED_OUT
    root.run_children(7)
    node.advance(1)
    child = next_child(root)
    child.spawn(1)
    root.finish()
    child.finish()
    child.run_children(1, fail=True)
    assert root.state == child.state == ExecutionState.DEAD_LETTER

    node.want(Replayed, replay(root))
    root.lease()
    assert root.spawn(1).count == 8
    assert counts(root) == (8, 0, 7, 1)
    assert root.check() == child_pb2.WAIT_OUTCOME_TIMED_OUT
    root.suspend(repeat=1)
    finish_walks(node)
    next_child(root).finish()
    assert root.state == ExecutionState.SNOOZED
    child.run_children(1)
    expire(node)
    root.lease()
    assert root.check(repeat=1) == child_pb2.WAIT_OUTCOME_DONE
    assert (counts(root), len(root.children())) == ((8, 0, 8, 0), 8)
    assert remains.check(node.machine, deletes=True) == {}


def test_a_replayed_child_is_waited_for_again(node: Node) -> None:
    root = Parent(node)
    root.spawn(2)
    child, other = next_child(root), next_child(root)
    die(child)
    root.finish()
    node.want(Replayed, replay(child))
    other.finish()
    assert root.state == ExecutionState.SNOOZED
    root.run_children(1)
    assert root.state == ExecutionState.SUCCEEDED


@pytest.mark.parametrize("ending", ["success", "discard", "delete"])
def test_children_are_kept_while_their_parent_may_read_them(node: Node, ending: str) -> None:
    root = Parent(node, retention_age_ms=50 * DAY_MS)
    root.spawn(2)
    root.spawn(1, "unfired", due_ms=LATER_MS)
    root.run_children(2)
    node.do(command_pb2.CancelJob(job=root.job + 3))
    node.do(command_pb2.SignalJob(job=root.job, signal="paid"))
    root.check()
    children = root.children(with_results=True)
    if ending != "success":
        die(root)
    expire(node)
    assert root.children(with_results=True) == children
    node.refused(JobStateForbids, command_pb2.DeleteJob(job=root.job + 1))
    if ending == "success":
        root.finish()
    else:
        node.do(discard(root) if ending == "discard" else command_pb2.DeleteJob(job=root.job))
    finish_walks(node)
    expire(node)
    assert node.machine.count_jobs() == (ending != "delete")
    assert remains.check(node.machine, deletes=False) == {}


def test_a_child_runs_once_and_has_no_downstreams_and_a_wait_is_not_retried(node: Node) -> None:
    root = Parent(node)
    root.spawn(1, due_ms=LATER_MS)
    root.suspend()
    child = root.job + 1
    node.refused(JobStateForbids, command_pb2.TriggerJob(job=child))
    node.refused(JobStateForbids, update(node, child, reschedule=True, every_ms=DAY_MS))
    node.refused(JobStateForbids, update(node, child, name="named"))
    node.refused(InvalidField, graph_command([[]], outside={0: [child]}))
    node.refused(NoRetryWaiting, command_pb2.RetryNow(execution=root.id))
    node.refused(NoRetryWaiting, command_pb2.RetryNow(job=root.job))
    node.want(JobChanged, update(node, child, priority=7))
