"""Applies Started, Ack and Release: a worker's reports that leased executions have started, succeeded or been returned.

Each report carries the fencing token of its lease. If the token is no longer valid, the report is stale and changes
nothing. Repeating a report is harmless. All executions of a command are read, changed and stored as one batch.
Reports of failures are applied in fail.py.
"""

from collections.abc import Iterable, Sequence
from itertools import repeat
from operator import add

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext, check_column, check_time, check_time_column
from raftsched.state.results import Acknowledged, LeaseEnded
from raftsched.state.rules.children import returning
from raftsched.state.rules.executions import (
    current_handler,
    lease_blocks,
    outputs,
    reports,
    run_times,
)
from raftsched.state.rules.executions.readiness import make_ready
from raftsched.state.rules.executions.revoke import end_as_revoked
from raftsched.state.rules.executions.transitions import RELEASE, START, SUCCEED, is_in
from raftsched.state.rules.job_keys import holders
from raftsched.state.rules.metrics import event_counters
from raftsched.state.rules.occurrences import start_deadline
from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.arrays import Ints
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.v1.worker_pb2 import CANCEL_REASON_REQUESTED

# The most executions that one command may report. More would delay the commands behind it in the log.
MAX_EXECUTIONS = 20_000

# A Started report for an execution in one of these states, under the same token, is not stale. It is a duplicate, or it
# arrived after the Ack.
_STARTED_BEFORE = {int(ExecutionState.RUNNING), int(ExecutionState.SUCCEEDED)}
# The first byte of a stored result, by encoding; see store/executions/blocks.py.
_ENCODING_BYTES = [bytes((encoding,)) for encoding in range(256)]


def apply_ack(context: ApplyContext, command: command_pb2.Ack) -> Acknowledged:
    """Sets executions to SUCCEEDED and stores their results. Raises InvalidField."""
    blocks, reported = command.blocks[:], _checked_results(command)
    leased, positions, stale = reports.match(
        context,
        blocks,
        SUCCEED,
        lambda found: is_in(found, [ExecutionState.SUCCEEDED]) | returning.are_held(context, found),
    )
    if leased:
        started_ms, ended_ms = run_times.bounded_each(
            context,
            leased["leased_ms"],
            arrays.unpack(b"".join([block.started_ms for block in blocks]))[positions],
            arrays.unpack(b"".join([block.ended_ms for block in blocks]))[positions],
        )
        returned = leased.changed(started_ms=started_ms, ended_ms=ended_ms)
        results = _stored_results(blocks, reported)
        lease_blocks.end(context, leased, run_times.lengths_ms(leased, started_ms, ended_ms))
        context.circuit_rules.on_successes(context, returned)
        matched = results and id_columns.picked(results, positions.tolist())
        returning.succeed_or_suspend(context, returned, outputs.on_return(context, leased, matched))
    if stale:
        holders.on_reports(context, blocks, leased, stale)
        event_counters.stale(context, stale)
    return Acknowledged(stale)


def _stored_results(blocks: Sequence[command_pb2.CompletedBlock], reported: Sequence[list[bytes]]) -> list[bytes]:
    """Returns the stored result of each reported execution, or nothing if no lease block has results."""
    found: list[bytes] = []
    for block, results in zip(blocks, reported, strict=True) if any(reported) else ():
        count = len(block.executions) // keys.ID_BYTES
        encodings = map(_ENCODING_BYTES.__getitem__, given) if (given := block.result_encodings) else repeat(b"\0")
        found += map(add, encodings, results) if results else [b""] * count
    return found


def apply_started(context: ApplyContext, command: command_pb2.Started) -> Acknowledged:
    """Also repeats the requests to stop these executions, which a disconnected worker has missed."""
    result = start_reported(context, command)
    found, _ = context.executions.find(arrays.unpack(b"".join([block.executions for block in command.blocks])))
    if cancelled := found.where(found.causes & rows.CANCEL_REQUESTED != 0):
        for execution_key, execution_row in cancelled.where(is_in(cancelled, [ExecutionState.RUNNING])).items():
            session, token = keys.unpack_pair(execution_row[rows.EXECUTION_LEASE])
            notice = LeaseEnded(session, token, [keys.unpack_id(execution_key)], CANCEL_REASON_REQUESTED)
            context.effects.leases_ended.append(notice)
    return result


def start_reported(context: ApplyContext, command: command_pb2.Started) -> Acknowledged:
    """Sets LEASED executions to RUNNING. Raises InvalidField."""
    _check_blocks(command.blocks)
    check_time(command.started_ms, "started_ms")
    blocks = command.blocks[:]
    times_ms = [block.started_ms or command.started_ms for block in blocks]
    for time_ms in times_ms:
        check_time(time_ms, "blocks.started_ms")
    leased, positions, stale = reports.match(context, blocks, START, lambda found: is_in(found, _STARTED_BEFORE))
    if leased:
        reported_ms = arrays.ints(times_ms).repeat([len(one.executions) // keys.ID_BYTES for one in blocks])[positions]
        start(context, leased, reported_ms)
    return Acknowledged(stale)


def start(context: ApplyContext, leased: ExecutionBatch, reported_ms: Ints) -> None:
    """Makes one or more LEASED executions RUNNING, each from its reported time."""
    started_ms, _ = run_times.bounded_each(context, leased["leased_ms"], reported_ms, reported_ms)
    context.executions.write(leased.changed(status=ExecutionState.RUNNING, started_ms=started_ms))
    context.accounts.count_running(leased)


def apply_release(context: ApplyContext, command: command_pb2.Release) -> Acknowledged:
    """Returns leased executions to the ready queue, without using up an attempt. Raises InvalidField."""
    _check_blocks(command.blocks)
    leased, _, stale = reports.match(
        context, command.blocks, RELEASE, lambda found: is_in(found, [ExecutionState.PENDING])
    )
    if leased:
        release(context, leased)
    holders.on_reports(context, command.blocks, leased, stale)
    return Acknowledged(stale)


def release(context: ApplyContext, leased: ExecutionBatch) -> None:
    """Makes unstarted executions PENDING again, or cancels those for which a cancel was requested."""
    lease_blocks.end(context, leased)
    is_cancelled = leased.causes & rows.CANCEL_REQUESTED != 0
    if wanted := leased.where(~is_cancelled):
        # An execution that has never failed, been snoozed or lost a lease looks as if it had not been leased.
        has_history = wanted.has_tail | (wanted["failures"] | wanted["lost_leases"] != 0)
        pending = wanted.changed(status=ExecutionState.PENDING, attempt=wanted["attempt"] * has_history)
        context.executions.write(pending)
        make_ready(context, pending)
        # The next lease charges the rate limits again.
        context.limits_eased(context.limits.refund(context.catalog.columns(pending["profile"]), context.now_ms))
        start_deadline.watch_again(context, pending)
        current_handler.on_ready_again(context, pending)
    for execution_key, execution_row in leased.where(is_cancelled).items():
        end_as_revoked(context, execution_key, execution_row)


def _checked_results(command: command_pb2.Ack) -> list[list[bytes]]:
    """Validates the whole command, and returns the results of each of its lease blocks. Raises InvalidField."""
    reported, total = [], 0
    for number, block in enumerate(command.blocks[:]):
        reported.append(results := block.results[:])
        try:
            check_column(executions := block.executions, "executions")
            total += (count := len(executions) // keys.ID_BYTES)
            check_time_column(block.started_ms, "started_ms", count)
            check_time_column(block.ended_ms, "ended_ms", count)
            if results:
                _check_results(results, "results", count, limits.RESULT_MAX_BYTES)
            if block.result_encodings and len(block.result_encodings) != len(results):
                raise InvalidField("must be empty, or have one byte for each result", field="result_encodings")
        except InvalidField as error:
            error.field = f"blocks[{number}].{error.field}"
            raise
    check_total(total)
    return reported


def _check_blocks(blocks: Iterable[command_pb2.LeasedBlock]) -> None:
    total = 0
    for number, block in enumerate(blocks):
        check_column(block.executions, f"blocks[{number}].executions")
        total += len(block.executions) // keys.ID_BYTES
    check_total(total)


def _check_results(results: Sequence[bytes], field: str, count: int, max_bytes: int) -> None:
    if len(results) != count:
        raise InvalidField(f"has {len(results)} results for {count} executions", field=field)
    # Their total is quicker to find than the longest.
    if len(b"".join(results)) > max_bytes and (longest := max(map(len, results))) > max_bytes:
        raise InvalidField(
            f"{longest:,} bytes are too many; at most {max_bytes:,} are allowed",
            field=field,
            limit=str(max_bytes),
        )


def check_total(total: int) -> None:
    if total > MAX_EXECUTIONS:
        raise InvalidField(f"names {total} executions; at most {MAX_EXECUTIONS} fit in a command", field="blocks")
