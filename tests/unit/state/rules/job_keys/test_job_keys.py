"""Job keys: the decision of a send, and how keys combine with the other features."""

from typing import Any

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model import errors
from raftsched.model.limits import DAY_MS
from raftsched.state.queries.executions import attempts_of, get_execution
from raftsched.state.results import (
    BulkActionCreated,
    CreatedEach,
    JobChanged,
    JobsCancelled,
    JobsCreated,
    Replayed,
)
from raftsched.store import keys, rows
from raftsched.v1 import bulk_pb2, execution_pb2, job_pb2, limit_pb2, worker_pb2
from raftsched.v1.job_pb2 import (
    IF_RUNNING_QUEUE,
    IF_RUNNING_REPLACE,
    IF_RUNNING_SKIP,
    IF_WAITING_KEEP,
    IF_WAITING_REPLACE,
)
from tests.unit.state.support import remains
from tests.unit.state.support.job_keys import (
    begin,
    by_key,
    dead_letter,
    dead_parent,
    drain,
    record,
    send,
    send_command,
    take,
)
from tests.unit.state.support.machines import (
    CANCELLED,
    PENDING,
    QUEUE,
    SNOOZED,
    START_MS,
    Node,
    cancel_command,
    create_command,
    profile,
    wrapped,
)
from tests.unit.state.support.parents import Parent
from tests.unit.state.support.updates import update

# --- the decision ---


@pytest.mark.parametrize("if_waiting", [IF_WAITING_REPLACE, IF_WAITING_KEEP])
@pytest.mark.parametrize("if_running", [IF_RUNNING_QUEUE, IF_RUNNING_SKIP, IF_RUNNING_REPLACE])
@pytest.mark.parametrize("one_waits", [False, True])
def test_a_send_follows_the_decision_table(node: Node, if_waiting: int, if_running: int, one_waits: bool) -> None:
    first = begin(node)
    if one_waits:
        send(node, b"waiting")
        node.fire()
    is_dropped = if_running == IF_RUNNING_SKIP and not one_waits
    assert send(node, b"new", if_waiting=if_waiting, if_running=if_running) == (1 if is_dropped else 2)
    if if_running == IF_RUNNING_REPLACE:
        assert [one.reason for one in node.effects.leases_ended] == [worker_pb2.CANCEL_REASON_REPLACED]
        assert node.state_of(1) == CANCELLED
    assert not drain(node)
    assert bool(node.ack(first.token, first.executions)) == (if_running == IF_RUNNING_REPLACE)
    assert record(node, 1).payload == b"old"
    assert drain(node) == (
        [] if is_dropped else [b"waiting" if one_waits and if_waiting == IF_WAITING_KEEP else b"new"]
    )


@pytest.mark.parametrize("has_fired", [False, True])
def test_a_replace_gives_the_job_all_values_of_the_send(node: Node, has_fired: bool) -> None:
    send(node, labels={"a": "1"}, overlap=job_pb2.OVERLAP_POLICY_QUEUE)
    if has_fired:
        node.fire()
    node.want(JobChanged, update(node, 1, payload=b"updated", has_key=True, overlap=job_pb2.OVERLAP_POLICY_QUEUE))
    etag = record(node, 1).etag
    command = wrapped(send_command("k", payloads=[b"new"], labels={"b": "2"}, queue="other", due_ms=START_MS - 1))
    command.trace = "newest"
    node.want(JobsCreated, command)
    job, block = record(node, 1), take(node, queue="other")
    assert (job.key, job.sends, job.row.labels, job.etag != etag) == ("k", 2, {"b": "2"}, True)
    assert (block.executions, block.payloads, block.scheduled_for_ms) == ((1,), [b"new"], (START_MS - 1,))
    assert [trace.traceparent for trace in block.traces] == ["newest"]
    node.ack(block.token, block.executions)
    assert not node.table("unfinished") + node.table("execution_payloads")


@pytest.mark.parametrize("first_delay_ms", [0, 500])
def test_sends_postpone_a_job_until_its_max_delay(node: Node, first_delay_ms: int) -> None:
    send(node, delay_ms=first_delay_ms)
    node.fire()
    for number in range(3):
        send(node, b"%d" % number, 500, max_delay_ms=1_200)
        node.advance(399)
        assert not drain(node)
        node.advance(1)
    assert drain(node) == [b"2"]
    assert node.machine.counters.executions == 1


# --- backlogs and pauses ---


def test_a_job_in_a_paused_queue_waits_however_long_it_has_been_due(node: Node) -> None:
    node.do(command_pb2.PauseQueue(queue=QUEUE))
    assert not begin(node).executions
    node.advance(DAY_MS)
    assert send(node, b"new", if_running=IF_RUNNING_SKIP) == 1
    node.do(command_pb2.ResumeQueue(queue=QUEUE))
    assert drain(node) == [b"new"]


@pytest.mark.usefixtures("firing_path")
@pytest.mark.parametrize("has_fired", [False, True])
def test_a_hot_key_keeps_its_position_in_a_backlog(node: Node, has_fired: bool) -> None:
    send(node)
    node.create(3, due_ms=START_MS + 1)
    node.advance(10)
    if has_fired:
        node.fire()
    send(node, b"new")
    assert take(node, 1).payloads == [b"new"]


def test_a_paused_job_stays_paused(node: Node) -> None:
    node.do(command_pb2.PauseJob(job=send(node)))
    assert send(node, b"new") == 1
    assert not drain(node)
    node.do(command_pb2.ResumeJob(job=1))
    assert drain(node) == [b"new"]


# --- cancels ---


@pytest.mark.usefixtures("firing_path")
@pytest.mark.parametrize(
    "end", [cancel_command(1), command_pb2.DeleteJob(job=1), command_pb2.CancelExecution(execution=1)]
)
def test_the_waiting_job_moves_up_and_runs_at_its_own_time(node: Node, end: Any) -> None:
    first = begin(node)
    node.fail(first.token, first.executions)
    assert not begin(node).executions
    send(node, b"new", 100)
    node.do(end)
    assert not drain(node)
    node.advance(100)
    assert drain(node) == [b"new"]


@pytest.mark.parametrize("has_fired", [False, True])
def test_a_cancel_frees_the_waiting_place(node: Node, has_fired: bool) -> None:
    begin(node)
    send(node)
    if has_fired:
        node.fire()
    node.do(cancel_command(2))
    assert send(node) == 3
    assert not drain(node)


def test_a_job_that_was_asked_to_stop_absorbs_no_send(node: Node) -> None:
    first = begin(node)
    node.do(command_pb2.CancelExecution(execution=1, begun_token=first.token))
    assert send(node, b"new", if_running=IF_RUNNING_SKIP) == 2
    assert not drain(node)
    node.fail(first.token, first.executions)
    assert drain(node) == [b"new"]


def test_a_cancel_by_key_reaches_both_jobs_and_its_repeat_spares_newer_ones(node: Node) -> None:
    assert node.do(by_key(request_id="early")) == JobsCancelled([])
    first = begin(node)
    send(node)
    assert node.do(by_key(request_id="r")) == JobsCancelled([1, 2])
    assert {record(node, job).state for job in (1, 2)} == {job_pb2.JOB_STATE_CANCELLED}
    send(node, b"new")
    assert node.do(by_key(request_id="r")) == JobsCancelled([1, 2], existed=True)
    assert node.do(by_key(request_id="early")) == JobsCancelled([], existed=True)
    node.fail(first.token, first.executions)
    assert drain(node) == [b"new"]


def test_a_tenants_cancel_spares_the_children_of_another_tenants_dead_letter(node: Node) -> None:
    parent = dead_parent(node)
    own = send(node, tenant="b")
    assert node.do(by_key(tenant="b")) == JobsCancelled([own])
    assert node.do(by_key()) == JobsCancelled([parent.job])


# --- retries and replays ---


@pytest.mark.parametrize("how", ["retry", "snooze", "lost lease", "release", "dead letter"])
def test_a_job_keeps_the_first_place_until_it_ends(node: Node, how: str) -> None:
    first = begin(node)
    if how == "lost lease":
        node.do(command_pb2.CloseSession(session=first.session))
    elif how == "release":
        node.release(first.token, first.executions)
    else:
        failure = {"snooze": how == "snooze", "permanent": how == "dead letter", "retry_after_ms": 500}
        node.do(command_pb2.Fail(failures=[{"token": first.token, "execution": 1, **failure}]))
    assert send(node, b"new") == 2
    node.fire()
    node.machine.commit()
    node.reopen()
    node.advance(500)
    assert drain(node) == ([b"new"] if how == "dead letter" else [b"old", b"new"])


def test_a_replay_takes_a_free_waiting_place(node: Node) -> None:
    replay, running = dead_letter(node), begin(node)
    assert node.want(Replayed, replay) == node.do(replay)
    assert send(node, if_waiting=IF_WAITING_KEEP) == 1
    assert not drain(node)
    node.ack(running.token, running.executions)
    assert drain(node) == [b"dead"]


def test_a_replay_never_replaces_newer_arguments(node: Node) -> None:
    one, other = dead_letter(node), dead_letter(node)
    node.refused(errors.IllegalTransition, command_pb2.ReplayDeadLetters(executions=other.executions + one.executions))
    send(node, b"new")
    node.refused(errors.IllegalTransition, one)
    asked = bulk_pb2.BulkAction(kind=bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS).SerializeToString()
    bulk = node.want(BulkActionCreated, command_pb2.CreateBulkAction(action=asked, key="r", fingerprint=bytes(16)))
    node.do(command_pb2.BulkSlice(action=bulk.action, items=[1, 2]))
    assert (drain(node), len(node.table("dead_letters"))) == ([b"new"], 2)


@pytest.mark.parametrize("is_behind", [False, True])
@pytest.mark.parametrize("is_bulk", [False, True])
def test_of_several_replays_the_newest_runs(node: Node, is_bulk: bool, is_behind: bool) -> None:
    for payload in (b"1", b"2", b"3"):
        block = begin(node, payload=payload)
        node.fail(block.token, block.executions, permanent=True)
    running = begin(node) if is_behind else None
    if is_bulk:
        asked = bulk_pb2.BulkAction(kind=bulk_pb2.BULK_KIND_REPLAY_DEAD_LETTERS).SerializeToString()
        node.want(BulkActionCreated, command_pb2.CreateBulkAction(action=asked, key="r", fingerprint=bytes(16)))
        node.do(command_pb2.BulkSlice(action=1, items=[1, 2, 3]))
    else:
        node.want(Replayed, command_pb2.ReplayDeadLetters(executions=b"".join(map(keys.pack_id, (1, 2, 3, 1)))))
    if running:
        assert not drain(node)
        node.ack(running.token, running.executions)
    assert drain(node) == ([] if is_bulk and is_behind else [b"3"])
    assert len(node.table("dead_letters")) == (2 + is_behind if is_bulk else 0)
    assert not node.table("job_keys")


def test_a_send_cancels_a_waiting_replay_instead_of_inheriting_its_progress(node: Node) -> None:
    node.want(Replayed, dead_letter(node))
    assert send(node, b"new") == 2
    assert drain(node) == [b"new"]


@pytest.mark.parametrize(
    ("if_running", "is_behind", "expected"),
    [(0, False, [1, 2]), (IF_RUNNING_SKIP, False, [1]), (IF_RUNNING_REPLACE, False, [2]), (0, True, [3])],
)
def test_a_replay_with_a_journal_counts_as_begun(
    node: Node, if_running: int, is_behind: bool, expected: list[int]
) -> None:
    block = begin(node, payload=b"1")
    node.do(command_pb2.CheckWait(execution=1, token=block.token))
    node.fail(block.token, block.executions, permanent=True)
    running = begin(node) if is_behind else None
    node.want(Replayed, command_pb2.ReplayDeadLetters(executions=keys.pack_id(1)))
    for _ in range(2):
        assert send(node, b"%d" % (2 + is_behind), if_waiting=IF_WAITING_KEEP, if_running=if_running) == expected[-1]
    if running:
        node.ack(running.token, running.executions)
    assert [*map(int, drain(node))] == expected


# --- request ids and batches ---


def test_a_repeated_batch_gets_its_first_result_and_changes_nothing(node: Node) -> None:
    send(node)
    command = send_command("akab", payloads=[b"1", b"2", b"3", b"4"], key="request")
    assert node.do(command) == JobsCreated([2, 1, 2, 3], existed=False, merged=[False, True, True, False])
    send(node, b"new")
    before = node.dump()
    assert node.do(command) == JobsCreated([2, 1, 2, 3], existed=True, merged=[False, True, True, False])
    assert node.dump() == before
    assert take(node).payloads == [b"new", b"3", b"4"]


def test_concurrent_creates_are_decided_in_order_by_their_own_policies(node: Node) -> None:
    create = send_command("kkkk", payloads=[b"1", b"2", b"kept out", b"1"])
    create.job_keys.policies.add(if_waiting=IF_WAITING_KEEP)
    create.job_keys.positions.extend([0, 0, 1, 0])
    request_keys = b"".join(keys.idempotency("default", one) for one in "abca")
    for _ in range(2):
        each = node.want(CreatedEach, command_pb2.CreateEach(create=create, keys=request_keys, fingerprints=bytes(64)))
        assert [(*one.job_ids, any(one.merged)) for one in each.results] == [
            (1, False),
            (1, True),
            (1, True),
            (1, False),
        ]
    assert (record(node, 1).sends, drain(node)) == (3, [b"2"])


def test_a_batch_may_also_have_jobs_without_keys(node: Node) -> None:
    begin(node)
    command = send_command("kk", if_running=IF_RUNNING_REPLACE, max_delay_ms=0)
    command.profiles.append(profile(dependency_rule=job_pb2.DEPENDENCY_RULE_ALL_SUCCESS).SerializeToString())
    command.profiles.append(profile().SerializeToString())
    command.jobs.add(profile=1, upstreams=keys.pack_id(1))
    command.jobs.add(profile=2, name="plain", due_ms=START_MS + 9)
    command.job_keys.keys.extend(["", ""])
    assert node.want(JobsCreated, command).job_ids == [2, 2, 3, 4]
    assert (node.job(3).state, node.job(4).scheduled_for_ms) == (rows.JOB_UPSTREAM_FAILED, START_MS + 9)
    assert "Job 4 " in str(node.refused(errors.NameTaken, create_command(names=["plain"])))


# --- retention ---


def test_a_hot_key_leaves_a_count_and_no_rows(node: Node) -> None:
    send(node, start_deadline_ms=DAY_MS)
    node.fire()
    node.advance(10)
    node.reclaim_all(age_ms=1)
    before = node.machine.dirty_ops
    node.do(send_command("k" * 500, payloads=[b"new"] * 500, due_ms=node.now_ms, start_deadline_ms=DAY_MS))
    assert node.machine.dirty_ops - before < 30
    assert (record(node, 1).sends, len(node.table("jobs")), len(node.table("deadlines"))) == (501, 1, 1)
    assert drain(node) == [b"new"]
    assert not node.table("job_keys")
    node.advance(10)
    node.reclaim_all(age_ms=1)
    assert not node.table("jobs") + node.table("extras")


@pytest.mark.parametrize("deletes", [False, True])
def test_nothing_remains_of_keys(node: Node, deletes: bool) -> None:
    node.do(by_key(request_id="r"))
    dead_letter(node)
    for tenant in "abc":
        begin(node, handler=tenant, tenant=tenant, key=tenant)
    assert not remains.check(node.machine, deletes=deletes)


# --- limits and deadlines ---


def test_a_job_behind_its_key_is_not_ready_and_takes_no_rate_or_attempt(node: Node) -> None:
    node.do(command_pb2.PutLimit(scope=limit_pb2.LIMIT_SCOPE_QUEUE, name=QUEUE, rate=1, burst=2, weight=1))
    first = begin(node)
    assert not begin(node).executions
    assert (node.state_of(2), node.machine.ready_by_queue[QUEUE]) == (SNOOZED, 0)
    assert not attempts_of(node.machine.view(), get_execution(node.machine.view(), 2))
    node.refused(errors.NoRetryWaiting, command_pb2.RetryNow(execution=2))
    node.refused(errors.NoRetryWaiting, command_pb2.RetryNow(job=2))
    node.fail(first.token, first.executions, permanent=True)
    second = take(node)
    assert second.attempts == [1]
    node.release(second.token, second.executions)
    assert node.execution(2).attempt == 0


@pytest.mark.parametrize("is_behind", [False, True])
def test_the_start_deadline_counts_from_the_newest_time(node: Node, is_behind: bool) -> None:
    if is_behind:
        begin(node)
    for _ in range(2):
        job = send(node, start_deadline_ms=1_000)
        node.fire()
        node.advance(999)
        node.tick()
    assert node.state_of(job) == (SNOOZED if is_behind else PENDING)
    node.advance(1)
    node.tick()
    assert node.state_of(job) == CANCELLED


@pytest.mark.parametrize("state", ["due", "paused", "ready", "released", "in the same batch"])
def test_a_job_past_its_start_deadline_absorbs_no_send(node: Node, state: str) -> None:
    policy = {"if_waiting": IF_WAITING_KEEP, "if_running": IF_RUNNING_SKIP}
    command = send_command("k", payloads=[b"new"], due_ms=START_MS + 100, start_deadline_ms=100, **policy)
    if state == "in the same batch":
        command.jobs.insert(0, command_pb2.NewJob(due_ms=START_MS))
        command.job_keys.keys.append("k")
    else:
        send(node, start_deadline_ms=100)
    if state == "paused":
        node.do(command_pb2.PauseJob(job=1))
    elif state == "ready":
        node.fire()
    elif state == "released":
        node.release(take(node).token, [1])
    node.advance(100)
    assert node.want(JobsCreated, command).job_ids[-1] == 2
    assert node.skipped(1) == [(START_MS, START_MS, 1, execution_pb2.SKIP_REASON_START_DEADLINE)]
    assert drain(node) == [b"new"]


@pytest.mark.parametrize("has_fired", [False, True])
def test_a_delay_that_was_sent_while_the_clock_was_ahead_is_moved_back(node: Node, has_fired: bool) -> None:
    send(node)
    if has_fired:
        node.fire()
    node.advance(DAY_MS)
    send(node, b"new", 5_000)
    node.rewind(DAY_MS)
    while node.machine.rewind.phase:
        node.tick()
    assert not drain(node)
    node.advance(5_000)
    assert drain(node) == [b"new"]


# --- namespaces and roles ---


def test_a_key_belongs_to_a_namespace_and_a_handler(node: Node) -> None:
    assert [send(node), send(node, namespace="b"), send(node, handler="b"), send(node, queue="b")] == [1, 2, 3, 1]
    node.refused(errors.JobKeyTaken, send_command("k", tenant="b"))


def test_a_caller_needs_the_queue_of_each_job_that_it_merges_into_or_cancels(node: Node) -> None:
    own = {"queue": "own", "queues": ["own"]}
    send(node)
    node.refused(errors.PermissionDenied, send_command("ak", **own))
    take(node)
    for if_running in (IF_RUNNING_SKIP, IF_RUNNING_REPLACE):
        node.refused(errors.PermissionDenied, send_command("ak", if_running=if_running, **own))
    assert send(node, **own) == send(node, **own) == 2
    node.refused(errors.PermissionDenied, by_key(queues=["own"]))
    assert node.do(by_key(queues=["own", QUEUE])) == JobsCancelled([1, 2])


# --- dependencies and children ---


def test_a_downstream_follows_the_replaced_job(node: Node) -> None:
    downstream = create_command(payloads=[b"after"], dependency_rule=job_pb2.DEPENDENCY_RULE_ALL_SUCCESS)
    downstream.jobs[0].upstreams = keys.pack_id(send(node))
    node.want(JobsCreated, downstream)
    node.fire()
    node.advance(5)
    send(node, b"new")
    assert drain(node) == [b"new", b"after"]


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_parent_keeps_its_place_while_it_waits_for_children(node: Node, is_replaced: bool) -> None:
    parent = Parent(node)
    send(node)
    parent.lease()
    node.refused(errors.InvalidField, parent.page(1, has_key=True))
    parent.spawn(1)
    parent.finish()
    send(node, b"new")
    assert not drain(node)
    if is_replaced:
        send(node, b"new", if_running=IF_RUNNING_REPLACE)
        assert record(node, 3).state == job_pb2.JOB_STATE_CANCELLED
    else:
        parent.run_children(1)
    assert drain(node) == [b"new"]


def test_odd_combinations_are_refused(node: Node) -> None:
    send(node)
    dependent = send_command("a", dependency_rule=job_pb2.DEPENDENCY_RULE_ALL_SUCCESS)
    dependent.jobs[0].upstreams = keys.pack_id(1)
    step, misplaced = send_command("a"), send_command("a")
    step.nodes.append("step")
    misplaced.job_keys.positions.append(1)
    odd = [
        send_command("a", **one)
        for one in ({"names": "n"}, {"every_ms": 1_000}, {"if_running": 9}, {"max_delay_ms": -1})
    ]
    for command in (*odd, dependent, step, misplaced, send_command([""]), send_command(["a" * 201]), update(node, 1)):
        node.refused(errors.InvalidField, command)
    node.refused(errors.JobStateForbids, command_pb2.TriggerJob(job=1))
    for change in ({"name": "n"}, {"handler": "other"}, {"reschedule": True, "every_ms": 1_000}):
        node.refused(errors.JobStateForbids, update(node, 1, has_key=True, **change))


def test_a_batch_cancels_the_jobs_of_several_leases(node: Node) -> None:
    node.want(JobsCreated, send_command("abcd", due_ms=node.now_ms))
    first, second = take(node, 2), take(node, 2)
    node.want(JobsCreated, send_command("cab", due_ms=node.now_ms, if_running=IF_RUNNING_REPLACE))
    ended = [(one.token, *one.executions) for one in node.effects.leases_ended]
    assert ended == [(first.token, 1, 2), (second.token, 3)]
    assert [record(node, job).row.state == rows.JOB_CANCELLED for job in (1, 2, 3, 4)] == [True, True, True, False]
    node.release(first.token, [1, 2])
    assert len(take(node).executions) == 2


def test_max_delay_bounds_a_job_that_became_ready_while_the_clock_was_ahead(node: Node) -> None:
    node.advance(DAY_MS)
    send(node)
    node.fire()
    node.rewind(DAY_MS)
    while node.machine.rewind.phase:
        node.tick()
    for _ in range(3):
        send(node, b"new", 500, max_delay_ms=1_200)
        node.advance(400)
    assert drain(node) == [b"new"]
