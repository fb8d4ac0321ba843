"""Applies Started, Ack and Release as cluster levels 1 to 3 do. commands/acknowledge.py has the rules.

Executions that are in the same state are read, changed and stored together, as one `Group`.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import chain, compress, repeat
from operator import sub

from raftsched.internal.v1 import command_pb2
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands.acknowledge import STARTED_BEFORE, check_blocks, checked_results
from raftsched.state.context import ApplyContext, check_time
from raftsched.state.earlier.run_times import bounded, bounded_column
from raftsched.state.earlier.scheduler.migration import lanes_of
from raftsched.state.results import Acknowledged
from raftsched.state.rules.executions import completions, lease_blocks
from raftsched.state.rules.executions.revoke import end_as_revoked
from raftsched.state.rules.executions.transitions import RELEASE, START, SUCCEED
from raftsched.state.rules.metrics import event_counters
from raftsched.state.rules.occurrences import start_deadline
from raftsched.store import id_columns, keys, rows
from raftsched.store.earlier import columns, groups
from raftsched.store.earlier.columns import Segment
from raftsched.store.earlier.groups import Group
from raftsched.store.earlier.migration import groups_of
from raftsched.store.id_columns import picked
from raftsched.store.id_ranges import ranges_in

_PENDING = int(ExecutionState.PENDING)

# Applies a report to executions that share a status and have the right token. Returns False if that status makes the
# report stale.
Transition = Callable[[int, Sequence[Group]], bool]


def apply_ack(context: ApplyContext, command: command_pb2.Ack) -> Acknowledged:
    """Sets executions to SUCCEEDED and stores their results. Raises InvalidField."""
    checked_results(command, context.level)
    stale: list[int] = []
    for block in command.blocks:
        positions = _LeaseBlockPositions(block.executions)
        times = id_columns.interleave(block.started_ms, block.ended_ms)

        def succeed(
            status: int,
            leased: Sequence[Group],
            positions: _LeaseBlockPositions = positions,
            times: bytes = times,
            results: Sequence[bytes] = block.results,
        ) -> bool:
            after = SUCCEED.get(status)
            if after is None:
                return status == int(ExecutionState.SUCCEEDED)
            leased_ms = keys.unpack_id(leased[0].state[columns.LEASED_MS])
            recorded = bounded_column(context, leased_ms, times)
            ended = [one.with_status(after, positions.times_of(one, recorded)) for one in leased]
            groups_of(context.executions).put_groups(ended, ended_by_ms=context.now_ms)
            _end_lease(context, leased)
            if results:
                _store_results(context, leased, positions, results[:])
            event_counters.succeeded(context, batch := groups.as_batch(ended))
            completions.ended(context, batch, ExecutionState.SUCCEEDED)
            return True

        _apply_report(context, block.token, positions, succeed, stale)
    event_counters.stale(context, stale)
    return Acknowledged(stale)


def apply_started(context: ApplyContext, command: command_pb2.Started) -> Acknowledged:
    """Sets LEASED executions to RUNNING. Raises InvalidField."""
    check_blocks(command.blocks)
    check_time(command.started_ms, "started_ms")

    def start(status: int, leased: Sequence[Group]) -> bool:
        after = START.get(status)
        if after is None:
            return status in STARTED_BEFORE
        leased_ms = keys.unpack_id(leased[0].state[columns.LEASED_MS])
        started_ms, _ = bounded(context, leased_ms, command.started_ms, command.started_ms)
        times = id_columns.pack_ids((started_ms, 0))
        groups_of(context.executions).put_groups([one.with_status(after, times) for one in leased])
        return True

    stale: list[int] = []
    for block in command.blocks:
        _apply_report(context, block.token, _LeaseBlockPositions(block.executions), start, stale)
    return Acknowledged(stale)


def apply_release(context: ApplyContext, command: command_pb2.Release) -> Acknowledged:
    """Returns leased executions to the ready queue, without using up an attempt. Raises InvalidField."""
    check_blocks(command.blocks)

    def release(status: int, leased: Sequence[Group]) -> bool:
        after = RELEASE.get(status)
        if after is None:
            return status == _PENDING
        _end_lease(context, leased)
        wanted = groups.segments(leased)
        if any(cause & rows.CANCEL_REQUESTED for cause in groups.causes(leased)):
            wanted = _without_cancel_requested(context, leased)
        groups_of(context.executions).put_groups([one.released(after) for one in wanted])
        make_ready(context, wanted)
        start_deadline.watch_again(context, groups.as_batch(wanted))
        return True

    stale: list[int] = []
    for block in command.blocks:
        _apply_report(context, block.token, _LeaseBlockPositions(block.executions), release, stale)
    return Acknowledged(stale)


def _without_cancel_requested(context: ApplyContext, leased: Sequence[Group]) -> list[Segment]:
    """Cancels the executions for which a cancel was requested, and returns the others."""
    kept = []
    for execution_key, execution_row in zip(groups.numbers(leased), groups.rows_of(leased), strict=True):
        if execution_row[rows.EXECUTION_CAUSE] & rows.CANCEL_REQUESTED:
            end_as_revoked(context, execution_key, execution_row)
        else:
            kept.append(execution_key)
    return groups_of(context.executions).segments(ranges_in(id_columns.unpack_ids(b"".join(kept))))


def make_ready(context: ApplyContext, segments: Sequence[Segment]) -> None:
    """Adds executions of one lease block, which have become PENDING again, to their ready queue."""
    lanes: dict[bytes, list[int]] = {}
    for one in segments:
        for number, profile in enumerate(groups.profile_ids(one.head_column), one.first):
            lane = context.catalog.profile(keys.pack_small_id(profile)).lane
            lanes.setdefault(lane, []).append(number)
    if segments:
        lanes_of(context.ready_for(segments[0].suspicion)).add(lanes)


def _store_results(
    context: ApplyContext, leased: Sequence[Group], positions: "_LeaseBlockPositions", results: Sequence[bytes]
) -> None:
    """Stores the results of these executions. `results` is parallel to the lease block."""
    results = positions.pick(_ids(leased), results)
    if kept := list(filter(None, results)):
        context.writer.put_many(context.tables.results, list(compress(groups.numbers(leased), results)), kept)


class _LeaseBlockPositions:
    """Maps each execution id of a lease block to its position. A repeated id keeps its first position."""

    def __init__(self, executions: bytes) -> None:
        self._positions: dict[int, int] = {}
        # The distinct execution ids, in ascending order.
        self.ids: Sequence[int]
        if whole := columns.as_one_range(executions):
            ((first, count),) = whole
            self.ids = range(first, first + count)
        else:
            named = id_columns.unpack_ids(executions)
            self._positions = dict(zip(reversed(named), reversed(range(len(named))), strict=True))
            self.ids = sorted(self._positions)

    def pick(self, ids: Sequence[int], values: Sequence[bytes]) -> Sequence[bytes]:
        """Returns the values for these execution ids, from a list that is parallel to the lease block."""
        return picked(values, self._positions_of(ids))

    def times_of(self, one: Group, times: bytes) -> bytes:
        """Returns the group's start and end times.

        `times` has a packed pair for each execution of the lease block, in order.
        """
        width = columns.TIMES_BYTES
        if isinstance(one, Segment) and not self._positions:
            start = one.first - self.ids[0]
            return times[start * width : (start + one.count) * width]
        return b"".join([times[at * width : (at + 1) * width] for at in self._positions_of(one.ids)])

    def _positions_of(self, ids: Sequence[int]) -> Sequence[int]:
        return list(map(self._positions.__getitem__, ids) if self._positions else map(sub, ids, repeat(self.ids[0])))


def _apply_report(
    context: ApplyContext, token: int, positions: _LeaseBlockPositions, transition: Transition, stale: list[int]
) -> None:
    """Calls the transition on the lease block's executions that have this token, once for each status and session.

    Appends to `stale` the executions that the transition rejects, that have another token, or that do not exist.
    """
    found = groups_of(context.executions).gather(positions.ids)
    if groups.count(found) != len(positions.ids):
        known = set(_ids(found))
        stale += [number for number in positions.ids if number not in known]
    wanted = keys.pack_id(token)
    by_lease: dict[bytes, list[Group]] = {}
    for whole in found:
        for one in whole.by_lease():
            by_lease.setdefault(one.state[columns.LEASE_AND_STATUS], []).append(one)
    for leased in by_lease.values():
        if leased[0].state[columns.TOKEN] != wanted or not transition(leased[0].status, leased):
            stale += _ids(leased)


def _ids(found: Iterable[Group]) -> list[int]:
    return list(chain.from_iterable([one.ids for one in found]))


def _end_lease(context: ApplyContext, leased: Sequence[Group]) -> None:
    """Removes the executions from their lease block."""
    lease_blocks.end(context, groups.as_batch(leased))
