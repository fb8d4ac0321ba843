"""A flow that continues as new keeps its execution, and leaves nothing of its earlier rounds."""

from collections.abc import Callable
from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField, JobStateForbids, KeyNotOwned, LeaseOver, SignalConflict
from raftsched.model.limits import DAY_MS, HOUR_MS, SMALL_PAYLOAD_MAX_BYTES
from raftsched.state.queries.executions import get_execution
from raftsched.state.queries.jobs import get_job
from raftsched.state.queries.journal import summary_of
from raftsched.state.queries.waiting_flows import count_waiting_flows
from raftsched.state.results import Done, KeyClaimed, Repeated, Replayed, Signalled, WaitChecked
from raftsched.store import keys
from raftsched.store.executions import orphan_rows
from raftsched.v1 import job_pb2
from raftsched.v1.child_pb2 import WAIT_OUTCOME_DONE, WAIT_OUTCOME_TIMED_OUT
from tests.unit.state.support import job_keys, remains
from tests.unit.state.support.flows import DECLINED, Flow, run_cleanups, settle
from tests.unit.state.support.machines import CANCELLED, SUCCEEDED, Node
from tests.unit.state.support.updates import update

LARGE = bytes(SMALL_PAYLOAD_MAX_BYTES + 1)
# Windows of time, whose rows depend on the clock.
HISTORIES = ("queue_history", "handler_history")
# Single rows that only a longer history needs.
OF_COMPACTION = (b"compacted", b"compaction_pass", b"repacked")


def round_of(flow: Flow) -> int:
    summary = summary_of(flow.node.machine.view(), flow.id)
    return summary.round if summary else 0


def step_key(flow: Flow, name: str = "fetch") -> str:
    """Runs a step, and returns its idempotency key."""
    claimed = flow.node.want(KeyClaimed, flow.claim(name, uses_own_key=True))
    assert claimed.claimed
    flow.node.want(Done, flow.completion(name))
    return claimed.step_key


def once(flow: Flow, key: str) -> bool:
    """Returns whether the work under this dedup key has run."""
    fields = {"namespace": "default", "key": key, "token": flow.token}
    claim = command_pb2.ClaimKey(**fields, execution=flow.id, keep_ms=HOUR_MS, keep_while_unfinished=True)
    if is_claimed := flow.node.want(KeyClaimed, claim).claimed:
        flow.node.want(Done, command_pb2.CompleteKey(**fields))
    return is_claimed


def signal(flow: Flow, name: str, value: bytes) -> command_pb2.SignalJob:
    return command_pb2.SignalJob(execution=flow.id, signal=name, value=value)


def receive(flow: Flow, name: str, *, strict: bool = True) -> bytes | None:
    checked = flow.node.want(WaitChecked, flow.wait(signal=name, timeout_ms=0, strict=strict))
    return checked.value if checked.outcome == WAIT_OUTCOME_DONE else None


def cancel_spawn(flow: Flow) -> None:
    flow.node.want(Done, command_pb2.CancelChildren(execution=flow.id, token=flow.token, spawn=1))


def triggered(node: Node) -> Flow:
    flow = Flow(node)
    flow.finish()
    node.do(command_pb2.TriggerJob(job=flow.job))
    flow.lease()
    return flow


KINDS: dict[str, Callable[[Node], Flow]] = {
    "one-off": Flow,
    "triggered": triggered,
    "recurring": lambda node: Flow(node, every_ms=1_000 * DAY_MS),
}


def test_each_round_has_its_payload_an_empty_journal_and_new_keys(node: Node) -> None:
    flow = Flow(node, payloads=[b"first"])
    node.do(command_pb2.NameHandlers(session=flow.session, handlers=["h"], accepts_large_payloads=True))
    execution, found = flow.id, {step_key(flow)}
    for number, payload in enumerate((b"small", LARGE, b"", LARGE, b"small"), 1):
        flow.next_round(payload)
        node.check()
        assert (flow.id, flow.entries(), round_of(flow)) == (execution, [], number)
        found.add(step_key(flow))
    flow.finish()
    assert (flow.state, len(found)) == (SUCCEEDED, 6)
    assert remains.check(node.machine, deletes=False) == {}


def test_a_round_begins_without_the_failures_and_the_checkpoint_of_the_last(node: Node) -> None:
    flow = Flow(node)
    flow.retry()
    flow.step("fetch", error=DECLINED, is_retried=True)
    node.do(command_pb2.KeepNotes(notes=[{"token": flow.token, "execution_id": flow.id, "progress": {"value": b"7"}}]))
    assert node.table("progress")
    flow.next_round()
    row = node.execution(flow.id)
    assert (row.attempt, row.failures, row.error, node.table("progress")) == (1, 0, "", [])


def test_copies_of_the_calls_of_an_earlier_round_change_nothing(node: Node) -> None:
    flow = Flow(node)
    step_key(flow)
    late = [flow.continuation(), flow.claim("fetch"), flow.naming(), flow.page(1), flow.wait(signal="s")]
    completions = [flow.completion("fetch"), flow.completion("other", is_unclaimed=True)]
    node.batch(late[0], late[0], late[1], completions[0])
    flow.next_round()
    node.do(flow.claim("fetch"))
    for command in late:
        node.refused(LeaseOver, command)
    for command in completions:
        node.refused(KeyNotOwned, command)
    assert (round_of(flow), flow.outcomes()) == (1, "PENDING")


@pytest.mark.parametrize("crash", [Flow.lose_lease, Flow.retry, lambda flow: (flow.die(), flow.replay())])
@pytest.mark.parametrize("continues", [False, True])
def test_a_run_that_ends_before_its_snooze_repeats_its_round(
    node: Node, crash: Callable[[Flow], object], continues: bool
) -> None:
    flow = Flow(node)
    flow.step("fetch")
    node.want(Done, flow.continuation(b"lost"))
    crash(flow)
    assert not flow.step("fetch")
    if continues:
        flow.next_round()
    else:
        flow.suspend(signal="go", repeat=0xFFFFFFFF)
        flow.signal("go")
        assert not any(flow.resume().payloads)
    assert round_of(flow) == continues
    assert remains.check(node.machine, deletes=continues) == {}


@pytest.mark.parametrize("rewind_ms", [0, DAY_MS])
def test_a_staged_round_outlasts_a_restart_and_a_rewind(node: Node, rewind_ms: int) -> None:
    flow = Flow(node)
    node.want(Done, flow.continuation())
    node.drop_memory()
    if rewind_ms:
        node.rewind(rewind_ms)
        node.tick()
    flow.snooze()
    assert [*flow.resume().payloads] == [b"next"]


def test_a_cancel_between_the_call_and_the_snooze_starts_the_cleanup_of_an_earlier_round(node: Node) -> None:
    flow = Flow(node)
    flow.on_cancel()
    flow.next_round()
    flow.on_cancel("second")
    node.want(Done, flow.continuation())
    node.do(command_pb2.CancelJob(job=flow.job))
    flow.stop()
    assert (flow.state, round_of(flow), run_cleanups(node)) == (CANCELLED, 1, [b"second", b"undo"])
    assert remains.check(node.machine, deletes=False) == {}


def test_a_flow_cannot_continue_past_its_children_or_its_limits(node: Node) -> None:
    node.refused(InvalidField, Flow(node, at_most_once=True, at_most_once_grace_ms=1_000).continuation())
    flow = Flow(node)
    node.refused(InvalidField, flow.continuation(bytes(limits.PAYLOAD_MAX_BYTES + 1)))
    flow.spawn(1)
    node.refused(JobStateForbids, flow.continuation())
    flow.run_children(1, fail=True)
    node.refused(JobStateForbids, flow.continuation())
    flow.check(through_spawn=1, strict=True)
    flow.next_round()
    assert remains.check(node.machine, deletes=False) == {}


def test_a_full_journal_refuses_calls_until_the_next_round(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "JOURNAL_MAX_BYTES", 5)
    flow = Flow(node)
    flow.step("fetch")
    for command in (flow.claim("more"), flow.wait(signal="s"), flow.naming()):
        assert "continue_as_new" in str(node.refused(InvalidField, command))
    flow.next_round()
    assert flow.step("more")


def test_a_child_and_a_key_holder_can_continue(node: Node) -> None:
    root = Flow(node)
    root.finish()
    root.job = job_keys.send(node)
    root.lease()
    job_keys.send(node)
    root.next_round()
    root.spawn(1)
    root.suspend()
    child = root.next_child()
    node.want(Done, child.continuation())
    child.snooze()
    assert count_waiting_flows(node.machine.view()).flows == 1
    assert not node.lease(root.session, 1).executions
    root.next_child().finish(b"result")
    root.resume()
    assert [(one.execution_id, one.result) for one in root.children(with_results=True)] == [(child.id, b"result")]


# --- signals and dedup keys ---


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("strict", [True, False])
def test_a_round_forgets_the_signals_that_it_has_returned_and_passes_on_the_others(
    node: Node, kind: str, strict: bool
) -> None:
    flow = KINDS[kind](node)
    flow.next_round(b"same")
    node.batch(signal(flow, "event", b"1"), signal(flow, "later", b"kept"))
    assert receive(flow, "event", strict=strict) == b"1"
    node.refused(SignalConflict, signal(flow, "event", b"2"))
    flow.next_round(b"other")
    assert not node.want(Signalled, signal(flow, "event", b"2")).existed
    assert [receive(flow, name, strict=strict) for name in ("event", "later")] == [b"2", b"kept"]
    assert not summary_of(node.machine.view(), flow.id).warning
    flow.next_round(b"same")
    assert [receive(flow, name, strict=strict) for name in ("event", "later")] == [None, None]
    assert remains.check(node.machine, deletes=False) == {}


def test_a_late_copy_of_a_signal_does_not_reach_the_next_round(node: Node) -> None:
    flow = Flow(node)
    identity = command_pb2.Once(about="signal", key="request", fingerprint=bytes(16))
    node.want(Signalled, sent := command_pb2.Command(signal_job=signal(flow, "event", b"1"), once=identity))
    receive(flow, "event")
    flow.next_round()
    node.want(Repeated, sent)
    assert flow.check(signal="event", timeout_ms=0) == WAIT_OUTCOME_TIMED_OUT


def test_only_the_dedup_keys_of_steps_expire_with_their_round(node: Node) -> None:
    flow = Flow(node)
    own = step_key(flow)
    of_run = [run_key := own.partition("-")[0], f"{run_key}-welcome"]
    assert all(once(flow, key) for key in (own, *of_run))
    node.advance(2 * HOUR_MS)
    assert not once(flow, own)
    flow.next_round()
    assert [once(flow, key) for key in (own, *of_run)] == [True, False, False]


# --- replays ---


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("how", [{}, {"from_entry": "fetch"}, {"afresh": True}], ids=str)
def test_a_replay_stays_in_its_round(node: Node, kind: str, how: dict[str, Any]) -> None:
    flow = KINDS[kind](node)
    flow.on_cancel()
    found = {step_key(flow)}
    flow.next_round(b"second")
    found.add(step_key(flow))
    flow.signal("later")
    flow.die()
    node.do(update(node, flow.job, payload=b"changed"))
    node.want(Replayed, flow.replay_command(**how))
    assert ([*flow.resume().payloads], round_of(flow)) == ([b"second"], 1)
    if how:
        found.add(step_key(flow))
    flow.next_round()
    found.add(step_key(flow))
    assert (len(found), round_of(flow), receive(flow, "later")) == (3 + bool(how), 2, b"later")
    flow.cancel()
    flow.stop()
    assert run_cleanups(node) == [b"undo"]
    assert remains.check(node.machine, deletes=bool(how)) == {}


# --- what earlier rounds leave ---


@pytest.mark.parametrize("earlier_rounds", [0, 1])
def test_the_children_of_an_earlier_round_have_no_parent(node: Node, earlier_rounds: int) -> None:
    flow = Flow(node)
    for _ in range(earlier_rounds):
        flow.next_round()
    flow.spawn(1)
    child = flow.next_child()
    child.on_cancel()
    assert get_job(node.machine.view(), child.job).parent.execution == flow.id
    cancel_spawn(flow)
    flow.next_round()
    view = node.machine.view()
    assert (get_job(view, child.job).parent, get_execution(view, child.id).parent) == (None, None)
    flow.finish()
    child.stop()
    assert run_cleanups(node) == [b"undo"]
    assert remains.check(node.machine, deletes=False) == {}


@pytest.mark.parametrize("earlier_rounds", [0, 1])
@pytest.mark.parametrize("is_cancelled", [False, True])
def test_the_orphans_of_an_earlier_round_belong_to_the_same_run(
    node: Node, earlier_rounds: int, is_cancelled: bool
) -> None:
    flow = Flow(node, every_ms=DAY_MS, overlap=job_pb2.OVERLAP_POLICY_ALLOW, overlap_limit=2)
    for _ in range(earlier_rounds):
        flow.next_round()
    flow.spawn(1)
    flow.check(through_spawn=1, timeout_ms=0, strict=True)
    child = flow.next_child()
    if is_cancelled:
        child.on_cancel()
        cancel_spawn(flow)
    else:
        child.spawn(1)
        child.die()
        flow.check(through_spawn=1, repeat=1, strict=True)
    flow.next_round()
    assert [*orphan_rows.runs(node.machine.view(), keys.pack_id(flow.job))] == [flow.id]
    node.do(command_pb2.TriggerJob(job=flow.job))
    assert node.lease(flow.session, 1).executions


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("rounds", [40, pytest.param(1_000, marks=pytest.mark.soak)])
def test_many_rounds_leave_no_more_than_ten_do(node: Node, kind: str, rounds: int) -> None:
    flow = KINDS[kind](node)
    flow.lose_lease()

    def rows_after(count: int) -> dict[str, int]:
        for number in range(count):
            once(flow, step_key(flow))
            flow.on_cancel()
            node.batch(signal(flow, f"event {number}", b"1"), signal(flow, f"next {number}", b"1"))
            for name in (f"event {number}", f"next {number - 1}", *[f"next {number}"] * (number == count - 1)):
                receive(flow, name)
            flow.spawn(2)
            flow.run_children(2)
            flow.check(through_spawn=1, strict=True)
            flow.next_round(b"%d" % number)
        for _ in range(3):
            node.advance(400 * DAY_MS // 4)
            node.renew(flow.session, flow.token)
            node.tick(10_000)
            settle(node)
            node.reclaim_all(age_ms=1_000, event_age_ms=1_000)
        tables = {name: found for name, found in node.dump().items() if name not in HISTORIES}
        return {name: sum(key not in OF_COMPACTION for key, _ in found) for name, found in tables.items()}

    few = rows_after(10)
    many = rows_after(rounds)
    assert {name: (few[name], count) for name, count in many.items() if count > few[name]} == {}
