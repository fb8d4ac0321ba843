"""Derives which occurrences a dependent job must have run from the outcomes of its upstreams."""

from collections import Counter
from collections.abc import Mapping, Sequence

from raftsched.model.transitions import ExecutionState
from raftsched.store import rows
from raftsched.v1 import execution_pb2, job_pb2
from tests.sim.checks.accounting import OVER, Account
from tests.sim.world.timeline import Violation

_ALL_SUCCESS = job_pb2.DEPENDENCY_RULE_ALL_SUCCESS
_ALL_DONE = job_pb2.DEPENDENCY_RULE_ALL_DONE
_ANY_SUCCESS = job_pb2.DEPENDENCY_RULE_ANY_SUCCESS
_NONE_FAILED = job_pb2.DEPENDENCY_RULE_NONE_FAILED
ANY_FAILED = job_pb2.DEPENDENCY_RULE_ANY_FAILED
# The rules that every level has.
RULES = (_ALL_SUCCESS, _ALL_DONE, _ANY_SUCCESS, _NONE_FAILED)
_TO_COME = (rows.JOB_WAITING, rows.JOB_AWAITING_TICKS, rows.JOB_PAUSED, rows.JOB_BLOCKED, rows.JOB_BLOCKED_PAUSED)
_SUCCEEDED, _FAILED, _SKIPPED = ExecutionState.SUCCEEDED, ExecutionState.DEAD_LETTER, ExecutionState.CANCELLED

# The accounts of a job's upstreams. None stands for a deleted upstream, about which nothing is known.
Upstreams = Sequence[Account | None]


def expect(account: Account, accounts: Mapping[str, Account], *, all_notified: bool) -> None:
    """Adds the job's required and optional times to its account. The accounts of its upstreams must be complete.

    `all_notified` means that every outcome has been propagated to its downstreams.
    """
    upstreams = [accounts.get(key) for key in account.record.upstreams]
    started = {
        number: one
        for number, one in account.executions.items()
        if one.cause == execution_pb2.EXECUTION_CAUSE_DEPENDENCY
    }
    times_ms = Counter(one.scheduled_for_ms for one in started.values())
    account.rerun |= {time_ms for upstream in upstreams if upstream is not None for time_ms in upstream.rerun}
    twice = [time_ms for time_ms, count in times_ms.items() if count > 1]
    if not account.rerun.issuperset(twice):
        raise Violation(f"{account.record.key} ran twice for {twice[:3]}, though each upstream counts once")
    # These ticks ran twice because a backfill repeated an upstream's tick that retention had removed.
    account.superseded |= {
        number
        for number, one in started.items()
        if any(other > number and started[other].scheduled_for_ms == one.scheduled_for_ms for other in started)
    }
    for one in started.values():
        _check_met(account, one, upstreams)
    if account.record.follows_ticks:
        _expect_instances(account, upstreams, set(times_ms))
        return
    if len(times_ms) > 1:
        raise Violation(f"{account.record.key} waits for jobs that run once, and ran {len(times_ms)} times")
    for time_ms in times_ms:
        (account.required if time_ms < account.until_ms else account.optional).append(time_ms)
    if account.row is not None and account.record.cancel_asked_ms is None:
        _check_state(account, account.row.state, upstreams, all_notified=all_notified)


def _check_met(account: Account, started: rows.ExecutionRow, upstreams: Upstreams) -> None:
    """Checks that the outcomes which the job's rule requires had happened before this execution fired."""
    if account.record.rule == ANY_FAILED and not any(one is None or _may_have_failed(one) for one in upstreams):
        raise Violation(f"{account.record.key} began, and none of {account.record.upstreams} has failed")
    if account.record.rule not in (_ALL_SUCCESS, _ANY_SUCCESS):
        return
    had = [upstream is None or _has_succeeded_by(upstream, account, started) for upstream in upstreams]
    if not (all(had) if account.record.rule == _ALL_SUCCESS else any(had)):
        what = f"{account.record.key} began at {started.fired_ms} for {started.scheduled_for_ms}"
        raise Violation(f"{what}, and its rule {account.record.rule} was not met by {account.record.upstreams}")


def _may_have_failed(account: Account) -> bool:
    """Whether the job has had a dead letter, missed a start deadline, or has a rule that may have been unmet."""
    is_late = any(skip.reason == execution_pb2.SKIP_REASON_START_DEADLINE for _, skip in account.skips)
    return is_late or account.record.rule != 0 or any(one.status == _FAILED for one in account.executions.values())


def _has_succeeded_by(upstream: Account, account: Account, started: rows.ExecutionRow) -> bool:
    ended_ms = account.history.ended_ms
    return any(
        one.status == _SUCCEEDED
        and ended_ms[number] <= started.fired_ms
        and (not _ticks(upstream) or one.scheduled_for_ms == started.scheduled_for_ms)
        for number, one in upstream.executions.items()
    )


def _expect_instances(account: Account, upstreams: Upstreams, times_ms: set[int]) -> None:
    """Expects a run or a skip for each tick at which all upstreams succeeded, since that decides every rule."""
    known = [upstream for upstream in upstreams if upstream is not None]
    if len(known) < len(upstreams):
        # The ticks of the deleted upstreams are unknown, so any recorded time is acceptable.
        account.optional += sorted({*times_ms, *account.waiting, *(first_ms for first_ms, _ in account.skips)})
    ticking = [upstream for upstream in known if _ticks(upstream)]
    possible = {time_ms for upstream in ticking for time_ms in (*upstream.required, *upstream.optional)}
    if times_ms - possible and len(known) == len(upstreams):
        raise Violation(f"{account.record.key} ran for {sorted(times_ms - possible)[:3]}, which no upstream has")
    account.optional += sorted(possible)
    if account.record.cancel_asked_ms is not None or account.row is None or len(known) < len(upstreams):
        return
    if account.row.state == rows.JOB_BLOCKED_PAUSED:
        # The paused job starts its ready ticks only when it is resumed.
        return
    if all(_ticks(upstream) or _has_only_succeeded(upstream) for upstream in known):
        succeeded = set.intersection(*(_counted_ms(upstream, account) for upstream in ticking))
        account.required += sorted(time_ms for time_ms in succeeded if time_ms < account.until_ms)


def _ticks(account: Account) -> bool:
    """Whether the job runs for ticks, either of its own schedule or of recurring upstreams."""
    return account.record.is_recurring or account.record.follows_ticks


def _counted_ms(upstream: Account, account: Account) -> set[int]:
    """Returns the upstream's successful ticks that fired after the dependent job was created."""
    assert account.row is not None
    # Jobs of one workflow were created together.
    since_ms = account.row.created_ms + (0 if account.record.is_node else 1)
    early = {one.scheduled_for_ms for one in upstream.executions.values() if one.fired_ms < since_ms}
    if upstream.record.follows_ticks:
        # The upstream may have failed the tick before that time and been revived later. A revival starts no new
        # instance.
        early |= {one.scheduled_for_ms for one in upstream.executions.values() if one.scheduled_for_ms < since_ms}
    return _succeeded_ms(upstream) - early


def _succeeded_ms(account: Account) -> set[int]:
    return {one.scheduled_for_ms for one in account.executions.values() if one.status == _SUCCEEDED}


def _check_state(account: Account, state: int, upstreams: Upstreams, *, all_notified: bool) -> None:
    """Raises Violation unless the dependency rule allows the final state of a one-off dependent job."""
    rule, key = account.record.rule, account.record.key
    known = [upstream for upstream in upstreams if upstream is not None]
    if state == rows.JOB_BLOCKED and all_notified and not any(map(_is_open, known)):
        raise Violation(f"{key} still waits, and all of {account.record.upstreams} have ended")
    if len(known) < len(upstreams):
        return
    if state == rows.JOB_FIRED:
        any_succeeded = [bool(_succeeded_ms(upstream)) for upstream in known]
        met = {
            _ALL_SUCCESS: all(any_succeeded),
            _ANY_SUCCESS: any(any_succeeded),
            _ALL_DONE: all(map(_has_ended, known)),
            _NONE_FAILED: all(any_succeeded[at] or _was_cancelled(upstream) for at, upstream in enumerate(known)),
            ANY_FAILED: any(map(_may_have_failed, known)),
        }
        if not met[rule]:
            raise Violation(f"{key} ran, and its rule {rule} was not met by {account.record.upstreams}")
    elif state == rows.JOB_UPSTREAM_FAILED and all_notified and not any(map(_is_open, known)):
        ends = [_newest_ends(upstream) for upstream in known]
        failed = [bool(one - {_SUCCEEDED}) for one in ends]
        unmet = {
            _ALL_SUCCESS: any(failed),
            _ANY_SUCCESS: all(failed),
            _ALL_DONE: False,
            _NONE_FAILED: any(_FAILED in one for one in ends),
            ANY_FAILED: {_FAILED} not in ends,
        }
        if not unmet[rule]:
            raise Violation(
                f"{key} is UPSTREAM_FAILED, but its rule {rule} is or can be met by {account.record.upstreams}"
            )


def _newest_ends(account: Account) -> set[int]:
    """Returns the outcome of the job's newest execution, and any other outcome that downstreams may have received
    first.
    """
    assert account.row is not None
    if account.row.state == rows.JOB_UPSTREAM_FAILED:
        return {_FAILED}
    ends = {account.executions[max(account.executions)].status} if account.executions else {_SKIPPED}
    if ends == {_SKIPPED} and any(one.replayed_as for one in account.executions.values()):
        # A cancelled replay does not clear the failure.
        ends.add(_FAILED)
    if account.row.state == rows.JOB_CANCELLED and account.record.rule:
        # A job that was UPSTREAM_FAILED still counts as failed after its cancel.
        ends.add(_FAILED)
    # The job may have been triggered, and then cancelled before its scheduled time.
    return ends | {_SKIPPED} if account.row.state == rows.JOB_CANCELLED else ends


def _is_open(account: Account) -> bool:
    if account.row is None or account.row.state in _TO_COME:
        return True
    return any(one.status not in OVER for one in account.executions.values())


def _has_ended(account: Account) -> bool:
    """Whether the job has ended at some time, even if it was replayed afterwards."""
    if account.row is not None and account.row.state in (rows.JOB_CANCELLED, rows.JOB_UPSTREAM_FAILED):
        return True
    # A replay implies an earlier end, and a revived dependent job had failed before.
    return bool(account.executions) or account.record.rule != 0


def _has_only_succeeded(account: Account) -> bool:
    states = {one.status for one in account.executions.values()}
    is_cancelled = account.row is not None and account.row.state == rows.JOB_CANCELLED
    return states == {_SUCCEEDED} and not is_cancelled


def _was_cancelled(account: Account) -> bool:
    is_cancelled = account.row is not None and account.row.state == rows.JOB_CANCELLED
    return is_cancelled or any(one.status == _SKIPPED for one in account.executions.values())
