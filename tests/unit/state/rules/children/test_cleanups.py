"""Each cleanup of a cancelled flow becomes one job, once the rest of the flow's tree has stopped."""

from collections.abc import Callable
from typing import Any

import pytest

from raftsched.api.apply.plans import PlanContext
from raftsched.api.apply.resources import plan_all
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.errors import InvalidField, LeaseOver
from raftsched.model.limits import DAY_MS, HOUR_MS, STOP_WAIT_MAX_MS
from raftsched.model.size_budget import STAGES
from raftsched.state.commands import family_work
from raftsched.state.results import BulkActionCreated, Done, JobChanged, JobsCreated, Replayed
from raftsched.state.rules.executions import unfinished
from raftsched.store import keys
from raftsched.store.executions import journals
from raftsched.v1 import apply_pb2, bulk_pb2, job_pb2
from tests.unit.state.support import job_keys, remains
from tests.unit.state.support.flows import Flow, run_cleanups, settle, take_cleanups
from tests.unit.state.support.graphs import graph_command
from tests.unit.state.support.machines import CANCELLED, DEAD_LETTER, QUEUE, SUCCEEDED, Node
from tests.unit.state.support.named_schedules import MINUTELY, change_command
from tests.unit.state.support.parents import CHILDREN

UNDO = [b"undo"]


@pytest.fixture(autouse=True)
def slow_walks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes a walk take a log entry for each child."""
    monkeypatch.setattr(family_work, "ROWS", 5)
    monkeypatch.setattr(family_work, "AT_ONCE", 1)


def named(node: Node, **settings: Any) -> Flow:
    flow = Flow(node, **settings)
    flow.on_cancel()
    return flow


def flow_of(node: Node, create: Callable[[], int]) -> Flow:
    """Returns a flow with a cleanup, for the job that `create` makes."""
    flow = Flow(node)
    flow.finish()
    flow.job = create()
    flow.lease()
    flow.on_cancel()
    return flow


def keyed(node: Node) -> Flow:
    return flow_of(node, lambda: job_keys.send(node))


def wait(flow: Flow, **fields: Any) -> None:
    flow.suspend(**{"signal": "never", "strict": True, **fields})


def child_of(parent: Flow, cleanup: str = "") -> Flow:
    parent.spawn(1)
    child = parent.next_child()
    if cleanup:
        child.on_cancel(cleanup)
    return child


def is_ready(flow: Flow) -> bool:
    """Whether another run of the flow's job or key can be leased."""
    flow.node.fire()
    return bool(flow.node.lease(flow.session, 1, QUEUE).executions)


def time_out(flow: Flow) -> None:
    """Makes a dead letter whose handler still runs. The job needs `run_timeout_ms=1_000, max_attempts=1`."""
    flow.node.start(flow.token, [flow.id])
    flow.node.advance(1_000)
    flow.node.renew(flow.session, flow.token)
    flow.node.tick()
    flow.node.advance(5_000)
    flow.node.renew(flow.session, flow.token)
    flow.node.tick()
    assert flow.state == DEAD_LETTER


def in_bulk(flow: Flow, kind: int, item: int) -> command_pb2.BulkSlice:
    asked = bulk_pb2.BulkAction(kind=kind, newest_id=item).SerializeToString()
    create = command_pb2.CreateBulkAction(action=asked, key="k", fingerprint=bytes(16))
    return command_pb2.BulkSlice(action=flow.node.want(BulkActionCreated, create).action, items=[item])


CANCELS: dict[str, Callable[[Flow], Any]] = {
    "job": lambda flow: command_pb2.CancelJob(job=flow.job),
    "execution": lambda flow: command_pb2.CancelExecution(execution=flow.id),
    "key": lambda _: job_keys.by_key(),
    "send": lambda _: job_keys.send_command("k", if_running=job_pb2.IF_RUNNING_REPLACE),
    "jobs in bulk": lambda flow: in_bulk(flow, bulk_pb2.BULK_KIND_CANCEL_JOBS, flow.job),
    "executions in bulk": lambda flow: in_bulk(flow, bulk_pb2.BULK_KIND_CANCEL_EXECUTIONS, flow.id),
}


# --- the ways to cancel ---


@pytest.mark.parametrize("how", CANCELS)
@pytest.mark.parametrize("is_running", [False, True])
def test_every_cancel_starts_the_cleanup_once_and_holds_the_key(node: Node, how: str, is_running: bool) -> None:
    flow = keyed(node)
    node.start(flow.token, [flow.id]) if is_running else wait(flow)
    node.do(CANCELS[how](flow))
    assert flow.state == CANCELLED
    job_keys.send(node)
    if is_running:
        assert not run_cleanups(node)
        assert not is_ready(flow)
        flow.stop()
    flow.cancel()
    cleanup = take_cleanups(node)
    assert [*cleanup.payloads] == UNDO
    assert not is_ready(flow)
    node.ack(cleanup.token, cleanup.executions)
    assert is_ready(flow)
    assert not run_cleanups(node)
    assert remains.check(node.machine, deletes=is_running) == {}


@pytest.mark.parametrize("how", CANCELS)
def test_no_second_cancel_stops_a_cleanup(node: Node, how: str) -> None:
    wait(flow := keyed(node))
    flow.cancel()
    node.do(CANCELS[how](flow))
    assert run_cleanups(node) == UNDO


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize("policy", [job_pb2.OVERLAP_POLICY_REPLACE, job_pb2.OVERLAP_POLICY_QUEUE])
def test_the_next_run_waits_for_the_cleanups_of_the_whole_tree(node: Node, policy: int, strict: bool) -> None:
    flow = named(node, every_ms=DAY_MS, overlap=policy, overlap_limit=int(policy == job_pb2.OVERLAP_POLICY_QUEUE))
    wait(child_of(flow, "child"))
    wait(flow, strict=strict)
    node.do(command_pb2.TriggerJob(job=flow.job))
    flow.cancel()
    for expected in ([b"child"], UNDO):
        assert not is_ready(flow)
        assert run_cleanups(node) == expected
    assert is_ready(flow)
    assert not journals.of_execution(node.machine.view(), flow.id).warning


def test_a_tree_cleans_up_from_its_leaves(node: Node) -> None:
    root = named(node)
    middle = child_of(root)
    leaf = child_of(middle, "leaf")
    wait(root)
    wait(middle)
    root.cancel()
    assert not run_cleanups(node)
    leaf.stop()
    assert [run_cleanups(node) for _ in range(3)] == [[b"leaf"], UNDO, []]
    assert remains.check(node.machine, deletes=False) == {}


@pytest.mark.parametrize("ending", ["dead letter", "success"])
def test_a_cleanup_waits_for_the_descendants_of_a_child_that_has_ended(node: Node, ending: str) -> None:
    root = named(node)
    root.spawn(3, "done")
    root.run_children(3)
    middle = child_of(root, "middle")
    leaf = child_of(middle, "leaf")
    if ending == "success":
        node.want(Done, command_pb2.CancelChildren(execution=middle.id, token=middle.token, spawn=1))
        middle.finish()
    else:
        middle.die()
    wait(root)
    root.cancel()
    assert not run_cleanups(node)
    leaf.stop()
    assert [run_cleanups(node) for _ in range(3)] == [[b"leaf"], UNDO, []]
    assert remains.check(node.machine, deletes=True) == {}


@pytest.mark.parametrize("cleanup", ["leaf", ""])
@pytest.mark.parametrize(("depth", "has_died"), [(1, False), (2, False), (2, True)])
@pytest.mark.parametrize("rows", [5, 5_000])
def test_a_wait_for_a_cancelled_child_lasts_until_its_descendants_have_cleaned_up(
    node: Node, monkeypatch: pytest.MonkeyPatch, rows: int, depth: int, has_died: bool, cleanup: str
) -> None:
    monkeypatch.setattr(family_work, "ROWS", rows)
    line = [root := Flow(node)]
    for _ in range(depth):
        line.append(child_of(line[-1]))
    line[-1].spawn(3, "done")
    line[-1].run_children(3)
    leaf = child_of(line[-1], cleanup)
    if has_died:
        line.pop().die()
    for middle in line[1:]:
        wait(middle)
    root.suspend(through_spawn=1, strict=True)
    line[1].cancel()
    settle(node)
    if cleanup:
        assert not is_ready(root)
        leaf.stop()
        settle(node)
        assert not is_ready(root)
        assert run_cleanups(node) == [b"leaf"]
    assert is_ready(root)
    assert remains.check(node.machine, deletes=False) == {}


def test_a_cleanup_waits_for_the_handler_of_a_child_that_has_timed_out(node: Node) -> None:
    root = named(node)
    root.spawn(1, run_timeout_ms=1_000, max_attempts=1)
    wait(root)
    time_out(child := root.next_child())
    root.cancel()
    assert not run_cleanups(node)
    child.stop()
    assert run_cleanups(node) == UNDO


def test_a_cancelled_spawn_cleans_up_although_its_parent_succeeds(node: Node) -> None:
    root = keyed(node)
    child = child_of(root, "child")
    node.want(Done, command_pb2.CancelChildren(execution=root.id, token=root.token, spawn=1))
    root.finish()
    settle(node)
    job_keys.send(node)
    child.stop()
    assert root.state == SUCCEEDED
    assert not is_ready(root)
    assert run_cleanups(node) == [b"child"]
    assert is_ready(root)


@pytest.mark.parametrize("action", [command_pb2.WORKFLOW_ACTION_CANCEL, command_pb2.WORKFLOW_ACTION_DELETE])
def test_the_end_of_a_workflow_starts_the_cleanup_of_its_step(node: Node, action: command_pb2.WorkflowAction) -> None:
    step = flow_of(node, lambda: node.want(JobsCreated, graph_command([[], [0]], names="ab")).job_ids[0])
    wait(step)
    node.do(command_pb2.ChangeWorkflow(workflow={"id": step.job}, action=action))
    assert run_cleanups(node) == UNDO
    assert remains.check(node.machine, deletes=False) == {}


def test_a_pruned_flow_goes_on_until_it_is_cancelled(node: Node) -> None:
    def deploy(*jobs: job_pb2.Job) -> int:
        request = apply_pb2.ApplyRequest(namespace="default", application="shop", prune=True, jobs=jobs)
        for _, plan in plan_all(request, PlanContext.of(request, node.machine.view(), node.now_ms)):
            node.do(plan.change)
        node.advance(60_000)
        return node.machine.counters.jobs

    wait(flow := flow_of(node, lambda: deploy(job_pb2.Job(name="a", handler="h", queue=QUEUE, **MINUTELY))))
    deploy()
    assert not run_cleanups(node)
    flow.cancel()
    assert run_cleanups(node) == UNDO
    assert remains.check(node.machine, deletes=False) == {}


def test_a_removed_schedule_lets_its_flow_go_on_until_that_is_cancelled(node: Node) -> None:
    def save() -> int:
        node.do(change_command(node.now_ms, {"name": "a", "save": MINUTELY}))
        node.advance(60_000)
        return node.machine.counters.jobs

    wait(flow := flow_of(node, save))
    node.do(change_command(node.now_ms, {"name": "a", "remove": True}))
    assert not run_cleanups(node)
    flow.cancel()
    assert run_cleanups(node) == UNDO
    assert remains.check(node.machine, deletes=False) == {}


@pytest.mark.parametrize("is_running", [False, True])
def test_a_flow_behind_a_long_history_cleans_up(node: Node, monkeypatch: pytest.MonkeyPatch, is_running: bool) -> None:
    monkeypatch.setattr(unfinished, "MAX_EXECUTIONS", 2)
    flow = named(node, every_ms=DAY_MS, overlap=job_pb2.OVERLAP_POLICY_ALLOW)
    node.start(flow.token, [flow.id]) if is_running else wait(flow)
    node.batch(*[command_pb2.TriggerJob(job=flow.job)] * 3)
    node.do(command_pb2.CancelJob(job=flow.job))
    node.tick()
    settle(node)
    if is_running:
        flow.stop()
    assert run_cleanups(node) == UNDO


@pytest.mark.parametrize("how", ["failure", "session"])
def test_a_cleanup_counts_that_is_named_after_a_request_to_stop(node: Node, how: str) -> None:
    flow = Flow(node)
    node.start(flow.token, [flow.id])
    flow.cancel()
    flow.on_cancel()
    STOPS[how](flow)
    assert (flow.state, run_cleanups(node)) == (CANCELLED, UNDO)


@pytest.mark.parametrize("then", [command_pb2.CancelJob, command_pb2.DeleteJob, command_pb2.DiscardDeadLetters])
@pytest.mark.parametrize("end", [Flow.finish, Flow.die])
def test_a_flow_that_has_ended_starts_no_cleanup(node: Node, end: Callable[[Flow], None], then: Any) -> None:
    flow = named(node)
    flow.spawn(1)
    flow.run_children(1)
    end(flow)
    is_discard = then is command_pb2.DiscardDeadLetters
    node.do(then(executions=keys.pack_id(flow.id)) if is_discard else then(job=flow.job))
    assert not run_cleanups(node)
    assert remains.check(node.machine, deletes=False) == {}


# --- stopping handlers ---


def outlast(flow: Flow) -> None:
    flow.node.advance(STOP_WAIT_MAX_MS)
    flow.node.renew(flow.session, flow.token)


STOPS: dict[str, Callable[[Flow], object]] = {
    "failure": Flow.stop,
    "success": lambda flow: flow.node.ack(flow.token, [flow.id]),
    "release": lambda flow: flow.node.release(flow.token, [flow.id]),
    "heartbeat": lambda flow: flow.node.renew(flow.session),
    "session": lambda flow: flow.node.do(command_pb2.CloseSession(session=flow.session)),
    "ten minutes": outlast,
}


@pytest.mark.parametrize("how", STOPS)
@pytest.mark.parametrize("is_child", [False, True])
def test_a_cleanup_starts_however_the_handler_stops(node: Node, how: str, is_child: bool) -> None:
    running = flow = named(node)
    if is_child:
        running = child_of(flow)
        wait(flow)
    flow.cancel()
    node.advance(6_000)
    node.renew(flow.session, running.token)
    node.drop_memory()
    assert not run_cleanups(node)
    STOPS[how](running)
    assert run_cleanups(node) == UNDO
    assert remains.check(node.machine, deletes=False) == {}


def test_a_stopping_handler_may_still_name_and_withdraw(node: Node) -> None:
    flow = named(node)
    flow.cancel()
    flow.on_cancel("late")
    node.want(Done, flow.withdrawal())
    flow.stop()
    node.refused(LeaseOver, flow.naming("too late"))
    assert run_cleanups(node) == [b"late"]


def test_the_first_call_of_a_stopping_child_holds_the_key_and_precedes_its_parent(node: Node) -> None:
    root = keyed(node)
    child = child_of(root)
    wait(root)
    root.cancel()
    settle(node)
    job_keys.send(node)
    child.on_cancel("child")
    child.stop()
    for expected in ([b"child"], UNDO):
        assert not is_ready(root)
        assert run_cleanups(node) == expected
    assert is_ready(root)


def test_a_stopping_handler_that_withdraws_its_only_cleanup_frees_the_key(node: Node) -> None:
    flow = keyed(node)
    flow.cancel()
    job_keys.send(node)
    node.want(Done, flow.withdrawal())
    flow.stop()
    assert not run_cleanups(node)
    assert is_ready(flow)
    assert remains.check(node.machine, deletes=False) == {}


# --- copies, limits and levels ---


def test_late_copies_change_nothing(node: Node) -> None:
    flow = Flow(node)
    calls = [flow.naming(), flow.naming(repeat=1, payloads=[b"other"]), flow.naming("gone"), flow.withdrawal("gone")]
    node.batch(*calls, *calls[::-1])
    flow.lose_lease()
    node.refused(LeaseOver, calls[0])
    flow.on_cancel()
    flow.cancel()
    flow.on_cancel("gone")
    node.refused(LeaseOver, calls[2])
    flow.stop()
    assert run_cleanups(node) == [b"other"]
    assert [one.name for one in flow.entries()] == ["undo", "undo", "gone", "gone", "raftsched.cleanup"]


def test_a_cleanup_is_one_ordinary_job_within_the_limits(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CLEANUPS_MAX", 2)
    flow = Flow(node)
    for odd in ({"every_ms": 1_000}, {"names": ["n"]}, {"namespace": "other"}, {"count": 2, "payloads": ()}):
        node.refused(InvalidField, flow.naming(**odd))
    node.batch(flow.naming("a"), flow.naming("b"))
    assert node.refused(InvalidField, flow.naming("c")).metadata["limit"] == "2"
    node.batch(flow.naming("a", 1, payloads=[b"A"]), flow.withdrawal("b"), flow.naming("c"))
    monkeypatch.setattr(limits, "CHILD_DEPTH_MAX", 1)
    node.refused(InvalidField, (child := child_of(flow)).naming())
    child.finish()
    wait(flow)
    flow.cancel()
    assert run_cleanups(node) == [b"A", b"c"]


@pytest.mark.parametrize("node_level", [levels.CLEANUPS - 1])
def test_the_previous_level_knows_neither_command(node: Node) -> None:
    flow = Flow(node)
    for command in (flow.naming(), flow.continuation()):
        assert node.refused(InvalidField, command).field == "op"


@pytest.mark.parametrize("jump_ms", [DAY_MS, -DAY_MS])
def test_a_cleanup_is_due_at_its_start_whatever_the_clock_has_done(node: Node, jump_ms: int) -> None:
    flow = Flow(node)
    flow.on_cancel(start_deadline_ms=HOUR_MS)
    wait(flow)
    node.advance(jump_ms) if jump_ms > 0 else node.rewind(-jump_ms)
    flow.cancel()
    assert run_cleanups(node) == UNDO


# --- removal ---


def expire(flow: Flow) -> None:
    flow.node.advance(2_000)
    flow.node.reclaim_all(age_ms=1_000)


def evict(flow: Flow) -> None:
    flow.node.advance(2_000)
    for stage in STAGES:
        flow.node.do(command_pb2.Evict(limit=1_000, executions=1_000, value_bytes=1 << 20, **stage._asdict()))


def delete(flow: Flow) -> None:
    flow.node.want(JobChanged, command_pb2.DeleteJob(job=flow.job))


@pytest.mark.parametrize("remove", [expire, evict, delete])
@pytest.mark.parametrize("whom", ["root", "child"])
@pytest.mark.parametrize("stage", range(4))
def test_a_removal_loses_no_cleanup(node: Node, remove: Callable[[Flow], None], whom: str, stage: int) -> None:
    root = keyed(node)
    child = child_of(root, "child")
    wait(root)
    root.cancel()
    settle(node)
    job_keys.send(node)
    for at, expected in enumerate(([], [b"child"], UNDO, [])):
        cleanups = take_cleanups(node)
        if at == stage:
            remove(root if whom == "root" else child)
            settle(node)
        assert [*cleanups.payloads] == expected
        assert is_ready(root) == (at == 3)
        if expected:
            node.ack(cleanups.token, cleanups.executions)
        else:
            child.stop()
    assert remains.check(node.machine, deletes=False) == {}


def test_a_flow_that_is_deleted_while_it_waits_leaves_its_cleanup_as_an_ordinary_job(node: Node) -> None:
    wait(flow := keyed(node))
    delete(flow)
    assert run_cleanups(node) == UNDO
    assert remains.check(node.machine, deletes=False) == {}


def test_a_cleanup_can_be_a_flow_and_be_replayed_or_cancelled(node: Node) -> None:
    flow = Flow(node)
    flow.on_cancel(queue=CHILDREN)
    wait(flow)
    flow.cancel()
    cleanup = flow.next_child()
    cleanup.on_cancel("inner")
    cleanup.spawn(1)
    cleanup.run_children(1)
    cleanup.die()
    node.want(Replayed, cleanup.replay_command())
    wait(cleanup := flow.next_child())
    node.do(command_pb2.CancelJob(job=cleanup.job))
    assert run_cleanups(node) == [b"inner"]
    assert remains.check(node.machine, deletes=True) == {}


# --- replays ---


@pytest.mark.parametrize("how", [{}, {"from_entry": "charge"}, {"afresh": True}], ids=str)
@pytest.mark.parametrize("names_again", [False, True])
def test_a_replay_keeps_the_cleanups(node: Node, how: dict[str, Any], names_again: bool) -> None:
    flow = named(node)
    flow.step("charge")
    flow.on_cancel("later")
    flow.die()
    flow.replay(**how)
    if names_again:
        node.batch(flow.naming(), flow.naming("later"))
    flow.cancel()
    flow.stop()
    assert run_cleanups(node) == [b"later", b"undo"]
    assert remains.check(node.machine, deletes=False) == {}


@pytest.mark.parametrize(("runs_again", "expected"), [(False, []), (True, UNDO)])
def test_a_step_that_a_replay_repeats_gets_its_withdrawn_cleanup_back(
    node: Node, runs_again: bool, expected: list[bytes]
) -> None:
    flow = named(node)
    flow.step("charge")
    node.want(Done, flow.withdrawal())
    flow.die()
    flow.replay(from_entry="charge")
    assert flow.outcomes() == "PENDING"
    if runs_again:
        flow.on_cancel()
        assert flow.outcomes() == "DONE"
    flow.cancel()
    flow.stop()
    assert run_cleanups(node) == expected


@pytest.mark.parametrize("by_parent", [False, True])
def test_a_cleanup_waits_for_the_children_that_a_fresh_start_has_left(node: Node, by_parent: bool) -> None:
    root = Flow(node)
    flow = child_of(root, "undo")
    child = child_of(flow, "child")
    flow.die()
    node.want(Replayed, flow.replay_command(afresh=True))
    wait(flow := root.next_child())
    wait(root)
    (root if by_parent else flow).cancel()
    assert not run_cleanups(node)
    child.stop()
    assert [run_cleanups(node) for _ in range(3)] == [[b"child"], UNDO, []]
    assert remains.check(node.machine, deletes=False) == {}


@pytest.mark.parametrize("afresh", [False, True])
def test_the_cleanup_of_a_replay_waits_for_the_handler_that_has_timed_out(node: Node, afresh: bool) -> None:
    time_out(dead := named(node, run_timeout_ms=1_000, max_attempts=1))
    node.want(Replayed, dead.replay_command(afresh=afresh))
    node.do(command_pb2.CancelJob(job=dead.job))
    assert not run_cleanups(node)
    dead.stop()
    assert run_cleanups(node) == UNDO
    assert remains.check(node.machine, deletes=False) == {}
