"""What jobs that depend on others must have done: their occurrences follow from what became of their upstreams."""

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
RULES = (_ALL_SUCCESS, _ALL_DONE, _ANY_SUCCESS, _NONE_FAILED)
_TO_COME = (rows.JOB_WAITING, rows.JOB_AWAITING_TICKS, rows.JOB_PAUSED, rows.JOB_BLOCKED, rows.JOB_BLOCKED_PAUSED)
_SUCCEEDED, _FAILED, _SKIPPED = ExecutionState.SUCCEEDED, ExecutionState.DEAD_LETTER, ExecutionState.CANCELLED

# The accounts of the jobs that one depends on; None: it was deleted, and nothing is known of it.
Upstreams = Sequence[Account | None]


def expect(account: Account, accounts: Mapping[str, Account], *, all_notified: bool) -> None:
    """Adds what the job must have run and may have run. Its upstreams' accounts are complete already.

    `all_notified`: nobody has yet to be told of an end.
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
    # What ran again because a tick was run anew that had been removed.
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
    """Where its rule asks for successes, they had come before it began."""
    if account.record.rule not in (_ALL_SUCCESS, _ANY_SUCCESS):
        return
    had = [upstream is None or _has_succeeded_by(upstream, account, started) for upstream in upstreams]
    if not (all(had) if account.record.rule == _ALL_SUCCESS else any(had)):
        what = f"{account.record.key} began at {started.fired_ms} for {started.scheduled_for_ms}"
        raise Violation(f"{what}, and its rule {account.record.rule} was not met by {account.record.upstreams}")


def _has_succeeded_by(upstream: Account, account: Account, started: rows.ExecutionRow) -> bool:
    ended_ms = account.history.ended_ms
    return any(
        one.status == _SUCCEEDED
        and ended_ms[number] <= started.fired_ms
        and (not _ticks(upstream) or one.scheduled_for_ms == started.scheduled_for_ms)
        for number, one in upstream.executions.items()
    )


def _expect_instances(account: Account, upstreams: Upstreams, times_ms: set[int]) -> None:
    """An instance for each time of its upstreams: whatever the rule, it is met where all have succeeded."""
    known = [upstream for upstream in upstreams if upstream is not None]
    if len(known) < len(upstreams):
        # What the others did is not known any more.
        account.optional += sorted({*times_ms, *account.waiting, *(first_ms for first_ms, _ in account.skips)})
    ticking = [upstream for upstream in known if _ticks(upstream)]
    possible = {time_ms for upstream in ticking for time_ms in (*upstream.required, *upstream.optional)}
    if times_ms - possible and len(known) == len(upstreams):
        raise Violation(f"{account.record.key} ran for {sorted(times_ms - possible)[:3]}, which no upstream has")
    account.optional += sorted(possible)
    if account.record.cancel_asked_ms is not None or account.row is None or len(known) < len(upstreams):
        return
    if account.row.state == rows.JOB_BLOCKED_PAUSED:
        # What its upstreams let run starts once it is resumed.
        return
    if all(_ticks(upstream) or _has_only_succeeded(upstream) for upstream in known):
        succeeded = set.intersection(*(_counted_ms(upstream, account) for upstream in ticking))
        account.required += sorted(time_ms for time_ms in succeeded if time_ms < account.until_ms)


def _ticks(account: Account) -> bool:
    return account.record.is_recurring or account.record.follows_ticks


def _counted_ms(upstream: Account, account: Account) -> set[int]:
    """Of the ticks that succeeded, those that began when the job that waits was there."""
    assert account.row is not None
    # Jobs of one workflow were created together.
    since_ms = account.row.created_ms + (0 if account.record.is_node else 1)
    early = {one.scheduled_for_ms for one in upstream.executions.values() if one.fired_ms < since_ms}
    if upstream.record.follows_ticks:
        # Its instance may have been given up before that, and be revived later: that begins none anew.
        early |= {one.scheduled_for_ms for one in upstream.executions.values() if one.scheduled_for_ms < since_ms}
    return _succeeded_ms(upstream) - early


def _succeeded_ms(account: Account) -> set[int]:
    return {one.scheduled_for_ms for one in account.executions.values() if one.status == _SUCCEEDED}


def _check_state(account: Account, state: int, upstreams: Upstreams, *, all_notified: bool) -> None:
    """Whether the rule allows the state in which a job that runs once has come to rest."""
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
        }
        if not unmet[rule]:
            raise Violation(f"{key} was given up, and its rule {rule} is or can be met by {account.record.upstreams}")


def _newest_ends(account: Account) -> set[int]:
    """What its last run came to, such as a replay of one that had failed, and what else may have been told first."""
    assert account.row is not None
    if account.row.state == rows.JOB_UPSTREAM_FAILED:
        return {_FAILED}
    ends = {account.executions[max(account.executions)].status} if account.executions else {_SKIPPED}
    # Cancelled before its time, perhaps after it was triggered.
    return ends | {_SKIPPED} if account.row.state == rows.JOB_CANCELLED else ends


def _is_open(account: Account) -> bool:
    if account.row is None or account.row.state in _TO_COME:
        return True
    return any(one.status not in OVER for one in account.executions.values())


def _has_ended(account: Account) -> bool:
    """At some time, perhaps before it was replayed."""
    if account.row is not None and account.row.state in (rows.JOB_CANCELLED, rows.JOB_UPSTREAM_FAILED):
        return True
    # A replay shows that what it replays had ended, and one that is revived has been given up before.
    return bool(account.executions) or account.record.rule != 0


def _has_only_succeeded(account: Account) -> bool:
    states = {one.status for one in account.executions.values()}
    is_cancelled = account.row is not None and account.row.state == rows.JOB_CANCELLED
    return states == {_SUCCEEDED} and not is_cancelled


def _was_cancelled(account: Account) -> bool:
    is_cancelled = account.row is not None and account.row.state == rows.JOB_CANCELLED
    return is_cancelled or any(one.status == _SKIPPED for one in account.executions.values())
