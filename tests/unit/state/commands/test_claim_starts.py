"""Start claims on a worker's stream, a session's own grace time, and a cancel by a report."""

import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import InvalidField
from raftsched.model.limits import AT_MOST_ONCE_GRACE_MAX_MS, HOUR_MS
from raftsched.state.merging import divide
from raftsched.state.results import Leased, Renewed, StartsClaimed
from raftsched.v1.worker_pb2 import StartOutcome
from tests.unit.state.support.absences import TTL_MS, states, tick_at
from tests.unit.state.support.machines import START_MS, Node

FIRST, AGAIN = StartOutcome(is_granted=True), StartOutcome(is_granted=True, had_begun=True)


def claim_command(leased: Leased, at: int = 0, after: int | None = None, **fields: str) -> command_pb2.ClaimStarts:
    command = command_pb2.ClaimStarts()
    request = command.sessions.add(session=leased.session).request
    execution = leased.executions[at]
    request.claims.add(token=leased.token, execution_id=execution, **{"key": f"{execution}/start/", **fields})
    if after is not None:
        request.after.add(token=leased.token, execution_ids=[leased.executions[after]])
    return command


def claim(node: Node, leased: Leased, at: int = 0, after: int | None = None, **fields: str) -> list[StartOutcome]:
    (outcomes,) = node.want(StartsClaimed, claim_command(leased, at, after, **fields)).outcomes
    return list(outcomes)


def test_a_claim_is_deferred_until_the_outcome_before_it_is_stored(node: Node) -> None:
    leased = node.run(node.open_session(run_grace_ms=HOUR_MS), 2)
    assert claim(node, leased) == claim(node, leased) == [FIRST]
    assert claim(node, leased, 1, after=0) == []
    assert states(node, leased.executions) == ["RUNNING", "LEASED"]
    node.ack(leased.token, leased.executions[:1])
    assert claim(node, leased, 1, after=0) == [FIRST]
    assert states(node, leased.executions) == ["SUCCEEDED", "RUNNING"]
    assert claim(node, leased) == [StartOutcome()]
    node.check()


def test_merged_requests_are_decided_apart_and_each_only_for_its_own_session(node: Node) -> None:
    one, other = (node.run(node.open_session(), 2) for _ in range(2))
    foreign = claim_command(one)
    foreign.sessions[0].session = other.session
    commands = [claim_command(one, 1, after=0), foreign, claim_command(other)]
    merged = node.do(command_pb2.ClaimStarts(sessions=[command.sessions[0] for command in commands]))
    parts = divide([command_pb2.Command(claim_starts=command) for command in commands], merged)
    assert parts == [StartsClaimed([[]]), StartsClaimed([[StartOutcome()]]), StartsClaimed([[FIRST]])]


def test_a_claim_reads_a_key_and_shares_its_start_record_with_earlier_workers(node: Node) -> None:
    leased = node.run(node.open_session())
    execution, fields = leased.executions[0], {"namespace": "default", "token": leased.token}
    node.do(command_pb2.ClaimKey(key="other", execution=execution, keep_ms=HOUR_MS, **fields))
    node.do(command_pb2.CompleteKey(key="other", result=b"x" * 300, **fields))
    start = {"key": f"{execution}/start/", "execution": execution, "keep_ms": HOUR_MS}
    node.do(command_pb2.ClaimKey(records_start=True, **start, **fields))
    node.do(command_pb2.CloseSession(session=leased.session))
    (outcome,) = claim(node, again := node.lease(node.open_session()), read_key="other")
    assert (outcome.had_begun, outcome.value) == (True, b"x" * 256)
    for key in ("1@2/step/a", "x" * 201):
        node.refused(InvalidField, claim_command(again, read_key=key))


@pytest.mark.parametrize("end", ["returns", "expires", "closed", "abandoned"])
def test_a_sessions_grace_time_keeps_its_claimed_runs_and_then_has_them_leased_again(node: Node, end: str) -> None:
    session = node.open_session(run_grace_ms=HOUR_MS)
    leased = node.run(session, 3)
    claimed, unclaimed = leased.executions[:2], leased.executions[2]
    assert claim(node, leased, 0) + claim(node, leased, 1) == [FIRST, FIRST]
    tick_at(node, START_MS + TTL_MS)
    node.machine.commit()
    node.reopen()
    tick_at(node, START_MS + TTL_MS + HOUR_MS - 1)
    assert states(node, leased.executions) == ["RUNNING", "RUNNING", "PENDING"]
    assert node.execution(unclaimed).lost_leases == 0
    if end == "returns":
        assert node.renew(session, leased.token) == Renewed([])
        assert node.ack(leased.token, claimed) == []
        assert node.machine.sessions[session].run_grace_ms == HOUR_MS
        return
    if end == "expires":
        tick_at(node, START_MS + TTL_MS + HOUR_MS)
    elif end == "closed":
        node.do(command_pb2.CloseSession(session=session))
    else:
        node.do(command_pb2.CancelExecution(execution=claimed[0], abandon=True))
    assert session not in node.machine.sessions
    again = node.lease(node.open_session())
    outcomes = {execution: claim(node, again, at) for at, execution in enumerate(again.executions)}
    assert outcomes == {claimed[0]: [AGAIN], claimed[1]: [AGAIN], unclaimed: [FIRST]}
    node.check()


def test_a_job_that_starts_at_most_once_keeps_its_own_rules_in_such_a_session(node: Node) -> None:
    session = node.open_session(claims_starts=True, run_grace_ms=2**63)
    assert node.machine.sessions[session].run_grace_ms == AT_MOST_ONCE_GRACE_MAX_MS
    claim(node, leased := node.run(session, at_most_once=True))
    tick_at(node, START_MS + TTL_MS + HOUR_MS)
    assert states(node, leased.executions) == ["DEAD_LETTER"]


def test_a_report_cancels_an_execution(node: Node) -> None:
    leased, fail = node.run(node.open_session(), 2), command_pb2.Fail()
    for execution, cancels in zip(leased.executions, (True, False), strict=True):
        fail.failures.add(token=leased.token, execution=execution, permanent=True, cancels=cancels)
    node.do(fail)
    assert states(node, leased.executions) == ["CANCELLED", "DEAD_LETTER"]


def test_a_session_gets_its_grace_time_when_it_opens_or_from_a_heartbeat(node: Node) -> None:
    sessions = node.open_session(run_grace_ms=HOUR_MS), node.open_session()
    node.do(command_pb2.Renew(sessions=[{"session": sessions[1], "run_grace_ms": HOUR_MS}]))
    assert [node.machine.sessions[one].run_grace_ms for one in sessions] == [HOUR_MS, HOUR_MS]
