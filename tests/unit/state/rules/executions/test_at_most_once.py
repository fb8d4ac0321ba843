import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField, LeaseOver
from raftsched.model.limits import HOUR_MS, MINUTE_MS, STOP_WAIT_MAX_MS
from raftsched.model.retry import OUTCOME_UNKNOWN_CLASS, SHUTDOWN_CLASS
from raftsched.state.results import KeyClaimed, Leased, LeaseEnded, Renewed
from raftsched.store import keys
from raftsched.store.executions import shared_attempts
from raftsched.v1 import execution_pb2, job_pb2, worker_pb2
from tests.unit.state.support.absences import TTL_MS, states, tick_at
from tests.unit.state.support.machines import QUEUE, START_MS, Node, minute, minutely
from tests.unit.state.support.updates import update


def start_claim(token: int, execution: int) -> command_pb2.ClaimKey:
    return command_pb2.ClaimKey(namespace="default", execution=execution, token=token, starts_attempt=True)


def begin(node: Node, **settings: object) -> tuple[int, int, int]:
    """Returns the session, the token and the id of a run whose start is claimed."""
    session = node.open_session(claims_starts=True)
    leased = node.run(session, at_most_once=True, **settings)
    assert node.want(KeyClaimed, start_claim(leased.token, leased.executions[0])).claimed
    return session, leased.token, leased.executions[0]


def lease_a_tick(node: Node, **settings: object) -> tuple[int, int, Leased]:
    (job,) = node.create(ticks_ms=minutely(90), at_most_once=True, **settings)
    node.now_ms = minute(1)
    session = node.open_session(claims_starts=True)
    node.fire()
    return job, session, node.lease(session)


def test_a_claim_is_safe_to_repeat_and_needs_a_valid_lease(node: Node) -> None:
    session, token, execution = begin(node)
    assert states(node, [execution]) == ["RUNNING"]
    node.advance(5)
    assert node.want(KeyClaimed, start_claim(token, execution)).claimed
    assert node.execution(execution).started_ms == START_MS
    node.refused(LeaseOver, start_claim(token + 1, execution))
    node.do(command_pb2.CloseSession(session=session))
    node.refused(LeaseOver, start_claim(token, execution))
    assert not node.table("dedup")


@pytest.mark.parametrize("restarts", [False, True])
def test_a_run_outlasts_its_workers_silence_and_reports_afterwards(node: Node, restarts: bool) -> None:
    session, token, execution = begin(node)
    tick_at(node, START_MS + TTL_MS)
    assert (node.effects.sessions_absent, node.effects.sessions_ended) == ([session], [])
    assert node.machine.next_deadline_ms() == START_MS + TTL_MS + HOUR_MS
    if restarts:
        node.machine.commit()
        node.reopen()
    node.create(due_ms=node.now_ms)
    node.fire()
    assert not node.lease(session).executions
    assert not node.machine.worker_groups_of(QUEUE)

    tick_at(node, START_MS + TTL_MS + HOUR_MS - 1)
    assert node.renew(session, token) == Renewed([])
    assert node.ack(token, [execution]) == []
    assert states(node, [execution]) == ["SUCCEEDED"]
    assert len(node.lease(session).executions) == 1
    node.check()


def test_only_claimed_runs_stay_with_an_expired_session_each_for_its_own_grace_time(node: Node) -> None:
    session = node.open_session(claims_starts=True)
    node.create()
    node.create(2, at_most_once=True, at_most_once_grace_ms=MINUTE_MS)
    node.create(at_most_once=True)
    node.fire()
    leased = node.lease(session)
    by_job = {node.execution(one).job: one for one in leased.executions}
    ordinary, unclaimed, short, long = executions = [by_job[job] for job in sorted(by_job)]
    node.start(leased.token, [ordinary])
    node.do(command_pb2.ChangeKeys(claims=[start_claim(leased.token, one) for one in (short, long)]))

    tick_at(node, START_MS + TTL_MS)
    assert states(node, executions) == ["PENDING", "PENDING", "RUNNING", "RUNNING"]
    assert [node.execution(one).lost_leases for one in (ordinary, unclaimed)] == [1, 0]
    node.refused(LeaseOver, start_claim(leased.token, unclaimed))
    tick_at(node, START_MS + TTL_MS + MINUTE_MS)
    assert states(node, [short, long]) == ["DEAD_LETTER", "RUNNING"]
    tick_at(node, START_MS + TTL_MS + HOUR_MS)
    assert states(node, [long]) == ["DEAD_LETTER"]
    assert node.effects.sessions_ended == [session]
    assert node.ack(leased.token, [long]) == [long]


@pytest.mark.parametrize("loss", ["closed", "unlisted", "silent"])
def test_a_lost_run_is_a_dead_letter_of_unknown_outcome_although_attempts_are_left(node: Node, loss: str) -> None:
    session, _, execution = begin(node, max_attempts=5)
    node.advance(6_000)
    if loss == "closed":
        node.do(command_pb2.CloseSession(session=session))
    elif loss == "unlisted":
        node.renew(session)
    else:
        tick_at(node, START_MS + TTL_MS + HOUR_MS)
    assert states(node, [execution]) == ["DEAD_LETTER"]
    assert node.execution(execution).error.startswith("outcome unknown: ")
    (attempt,) = shared_attempts.newest_first(node.machine.view(), execution)
    assert (attempt.outcome, attempt.error_class) == (execution_pb2.ATTEMPT_OUTCOME_LEASE_LOST, OUTCOME_UNKNOWN_CLASS)
    node.check()


def test_the_lease_of_a_worker_that_makes_no_claims_counts_as_begun_unless_it_is_released(node: Node) -> None:
    session = node.open_session()
    leased = node.run(session, 2, at_most_once=True)
    node.release(leased.token, leased.executions[:1])
    node.do(command_pb2.CloseSession(session=session))
    assert states(node, leased.executions) == ["PENDING", "DEAD_LETTER"]


def test_an_absent_workers_run_holds_its_overlap_policy_and_its_key(node: Node) -> None:
    job, _, leased = lease_a_tick(node, concurrency_key="db", concurrency_limit=1)
    node.do(start_claim(leased.token, leased.executions[0]))
    tick_at(node, minute(2))
    node.create(due_ms=node.now_ms, concurrency_key="db", concurrency_limit=1)
    node.fire()
    other = node.open_session(ttl_ms=2 * HOUR_MS)
    assert not node.lease(other).executions
    assert [reason for *_, reason in node.skipped(job)] == [execution_pb2.SKIP_REASON_OVERLAP]
    tick_at(node, minute(62))
    assert len(node.lease(other).executions) == 1


def test_a_lease_that_never_reached_its_host_still_has_its_start_deadline(node: Node) -> None:
    job, _, leased = lease_a_tick(node, start_deadline_ms=5_000)
    tick_at(node, minute(1) + TTL_MS)
    node.tick()
    assert states(node, leased.executions) == ["CANCELLED"]
    assert [reason for *_, reason in node.skipped(job)] == [execution_pb2.SKIP_REASON_START_DEADLINE]


@pytest.mark.parametrize("reports", [False, True])
def test_a_run_timeout_waits_for_the_report_of_a_returning_worker(node: Node, reports: bool) -> None:
    session, token, execution = begin(node, run_timeout_ms=MINUTE_MS)
    tick_at(node, START_MS + TTL_MS)
    tick_at(node, minute(2))
    assert node.machine.next_deadline_ms() == START_MS + TTL_MS + HOUR_MS
    node.renew(session, token)
    tick_at(node, minute(2) + TTL_MS - 1)
    assert states(node, [execution]) == ["RUNNING"]
    if reports:
        node.ack(token, [execution])
    node.renew(session, token)
    tick_at(node, minute(2) + TTL_MS + 1_000)
    assert states(node, [execution]) == ["SUCCEEDED" if reports else "FAILED"]


def test_a_returning_worker_learns_of_a_cancel(node: Node) -> None:
    session, token, execution = begin(node)
    tick_at(node, START_MS + TTL_MS)
    node.do(command_pb2.CancelExecution(execution=execution))
    node.renew(session, token)
    assert node.effects.leases_ended == [LeaseEnded(session, token, [execution], worker_pb2.CANCEL_REASON_REQUESTED)]


def test_a_run_that_was_replaced_during_the_silence_keeps_its_key_until_it_has_stopped(node: Node) -> None:
    settings = {"concurrency_key": "db", "concurrency_limit": 1, "overlap": job_pb2.OVERLAP_POLICY_REPLACE}
    _, session, leased = lease_a_tick(node, **settings)
    token, (execution,) = leased.token, leased.executions
    node.do(start_claim(token, execution))
    node.now_ms = minute(2)
    node.fire()
    tick_at(node, minute(2) + 2 * STOP_WAIT_MAX_MS)
    other = node.open_session()
    assert (states(node, [execution]), len(node.lease(other).executions)) == (["CANCELLED"], 0)

    node.renew(session, token)
    reason = worker_pb2.CANCEL_REASON_REPLACED
    assert node.effects.leases_ended == [LeaseEnded(session, token, [execution], reason, {execution: False})]
    assert not node.lease(other).executions
    node.release(token, [execution])
    assert len(node.lease(other).executions) == 1


@pytest.mark.parametrize(("is_claimed", "expected"), [(False, "SNOOZED"), (True, "DEAD_LETTER")])
def test_a_snooze_after_the_claim_is_a_failed_attempt(node: Node, is_claimed: bool, expected: str) -> None:
    leased = node.run(node.open_session(claims_starts=True), at_most_once=True, max_attempts=1)
    token, (execution,) = leased.token, leased.executions
    if is_claimed:
        node.do(start_claim(token, execution))
    snooze = command_pb2.FailedExecution(token=token, execution=execution, error="the worker was shut down")
    snooze.MergeFrom(command_pb2.FailedExecution(snooze=True, retry_after_ms=1, error_classes=[SHUTDOWN_CLASS]))
    node.do(command_pb2.Fail(failures=[snooze]))
    assert states(node, [execution]) == [expected]
    assert node.execution(execution).error.endswith("again: the worker was shut down") == is_claimed
    node.check()


@pytest.mark.parametrize("is_replaced", [False, True])
def test_abandoning_an_absent_workers_run_frees_its_job_at_once(node: Node, is_replaced: bool) -> None:
    overlap = job_pb2.OVERLAP_POLICY_REPLACE if is_replaced else job_pb2.OVERLAP_POLICY_QUEUE
    _, session, leased = lease_a_tick(node, overlap=overlap)
    abandon = command_pb2.CancelExecution(execution=leased.executions[0], abandon=True)
    node.do(start_claim(leased.token, leased.executions[0]))
    node.refused(InvalidField, abandon)
    tick_at(node, minute(2))
    node.fire()
    other = node.open_session()
    assert not node.lease(other).executions
    node.do(abandon)
    node.tick()
    assert (states(node, leased.executions), node.effects.sessions_ended) == (["CANCELLED"], [session])
    assert len(node.lease(other).executions) == 1
    node.refused(InvalidField, abandon)


def test_the_retry_of_a_one_off_waits_for_its_timed_out_handler(node: Node) -> None:
    session, token, execution = begin(node)
    node.do(command_pb2.Fail(failures=[command_pb2.FailedExecution(token=token, execution=execution, still_runs=True)]))
    node.advance(2_000)
    node.fire()
    assert not node.lease(session).executions
    node.release(token, [execution])
    node.fire()
    assert list(node.lease(session).attempts) == [2]


@pytest.mark.parametrize("attempt", [1, 2])
@pytest.mark.parametrize("is_recorded", [True, False])
def test_a_retry_also_waits_if_only_the_task_starts_at_most_once(node: Node, attempt: int, is_recorded: bool) -> None:
    session = node.open_session(claims_starts=True)
    leased = node.run(session, takes_task_limits=True, max_attempts=3)
    (execution,) = leased.executions
    if attempt == 2:
        node.fail(leased.token, [execution])
        node.advance(2_000)
        node.fire()
        leased = node.lease(session)
    lease = {"execution": execution, "token": leased.token}
    if is_recorded:
        key = f"{execution}/attempt/{attempt}"
        node.do(command_pb2.ClaimKey(namespace="default", key=key, keep_ms=10_000, records_start=True, **lease))
    node.do(command_pb2.Fail(failures=[command_pb2.FailedExecution(still_runs=True, **lease)]))
    node.advance(4_000)
    node.fire()
    if is_recorded:
        assert not node.lease(session).executions
        node.release(leased.token, [execution])
        node.fire()
    assert list(node.lease(session).attempts) == [attempt + 1]


def test_a_replay_starts_at_most_once_if_its_job_does_by_now(node: Node) -> None:
    (job,) = node.create(ticks_ms=minutely(9), max_attempts=1)
    node.now_ms = minute(1)
    node.fire()
    leased = node.lease(node.open_session())
    node.fail(leased.token, leased.executions)
    node.do(update(node, job, at_most_once=True))
    node.do(command_pb2.ReplayDeadLetters(executions=keys.pack_id(leased.executions[0])))
    assert node.machine.profile(node.executions_of(job)[0].profile).at_most_once


def test_a_wait_is_refused(node: Node) -> None:
    _, token, execution = begin(node)
    refusal = node.refused(InvalidField, command_pb2.CheckWait(execution=execution, token=token, signal="paid"))
    assert "at_most_once" in refusal.message


def test_a_rewind_of_the_clock_shortens_an_absence_to_its_grace_time(node: Node) -> None:
    session, _, _ = begin(node)
    tick_at(node, START_MS + TTL_MS)
    node.rewind(24 * HOUR_MS)
    for _ in range(20):
        node.tick()
    node.check()
    assert node.machine.sessions[session].deadline_ms == node.now_ms + TTL_MS + HOUR_MS


def test_a_session_can_declare_its_claims_in_a_heartbeat(node: Node) -> None:
    session = node.open_session()
    assert not node.machine.sessions[session].claims_starts
    node.do(command_pb2.Renew(sessions=[command_pb2.RenewSession(session=session, claims_starts=True)]))
    unclaimed = node.run(session, at_most_once=True)
    tick_at(node, node.now_ms + TTL_MS)
    assert (states(node, unclaimed.executions), node.effects.sessions_ended) == (["PENDING"], [session])
