"""Applies Fail as cluster levels 1 to 3 do.

Executions of one lease that failed in the same way arrive together as a FailedBlock, and take a fast path
(failed_blocks.py). The others are processed one by one. A report whose fencing token is no longer valid is stale, and
changes nothing.
"""

from collections.abc import Iterator, Sequence

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.handler_sets import HANDLER_MISSING_CLASS
from raftsched.state.commands.fail import check_fail
from raftsched.state.context import ApplyContext
from raftsched.state.earlier.acknowledge import apply_release
from raftsched.state.earlier.failed_blocks import fail_block
from raftsched.state.earlier.run_times import bounded
from raftsched.state.results import Acknowledged
from raftsched.state.rules.executions import failures, lease_blocks, missing_handlers
from raftsched.state.rules.executions.transitions import FAIL, RELEASE
from raftsched.state.rules.metrics import event_counters
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions import similar_texts

_STATUS = rows.EXECUTION_STATUS


def apply_fail(context: ApplyContext, command: command_pb2.Fail) -> Acknowledged:
    """Records the failures, and returns the executions whose reports were stale. Raises InvalidField."""
    blocks = command.blocks if context.level >= levels.FAILURE_BLOCKS else ()
    check_fail(command, blocks)
    singly = list(command.failures)
    for block in blocks:
        if left := fail_block(context, block):
            singly += _failures_at(block, left)
    return _fail_singly(context, singly)


def _failures_at(block: command_pb2.FailedBlock, positions: Sequence[int]) -> Iterator[command_pb2.FailedExecution]:
    """Yields the failures at these positions of the failure block as individual messages."""
    asked, started_ms, ended_ms = map(id_columns.unpack_ids, (block.executions, block.started_ms, block.ended_ms))
    errors = similar_texts.Texts(block.errors)
    for at in positions:
        yield command_pb2.FailedExecution(
            token=block.token,
            execution=asked[at],
            started_ms=started_ms[at],
            ended_ms=ended_ms[at],
            error=errors.text(at).decode(),
            permanent=block.permanent,
            error_classes=block.error_classes,
            retry_after_ms=block.retry_after_ms,
        )


def _fail_singly(context: ApplyContext, reported: Sequence[command_pb2.FailedExecution]) -> Acknowledged:
    asked = [keys.pack_id(failure.execution) for failure in reported]
    found = dict(context.executions.get_many(asked))
    # The failures are grouped by lease block, so that each block's row is rewritten only once.
    accepted: dict[bytes, dict[bytes, command_pb2.FailedExecution]] = {}
    stale: list[int] = []
    for execution_key, failure in zip(asked, reported, strict=True):
        execution_row = found.get(execution_key)
        if execution_row is None or execution_row[rows.EXECUTION_TOKEN] != keys.pack_id(failure.token):
            stale.append(failure.execution)
        elif execution_row[_STATUS] in FAIL:
            accepted.setdefault(execution_row[rows.EXECUTION_LEASE], {}).setdefault(execution_key, failure)
        elif not failures.failed_already(execution_row):
            stale.append(failure.execution)
    for lease, of_block in accepted.items():
        for execution_key in _release_missing_handlers(context, lease, of_block, found):
            del of_block[execution_key]
        if of_block:
            lease_blocks.remove(context, lease, b"".join(of_block))
        for execution_key, failure in of_block.items():
            leased_ms = rows.number_at(found[execution_key], rows.EXECUTION_LEASED_MS)
            ended = failures.Failure(
                *bounded(context, leased_ms, failure.started_ms, failure.ended_ms),
                failure.error.encode()[: limits.ERROR_MAX_BYTES].decode(errors="ignore"),
                permanent=failure.permanent,
                classes=failure.error_classes,
                retry_after_ms=failure.retry_after_ms,
            )
            end = failures.snooze if failure.snooze else failures.fail
            end(context, execution_key, found[execution_key], ended)
    event_counters.stale(context, stale)
    return Acknowledged(stale)


def _release_missing_handlers(
    context: ApplyContext, lease: bytes, failed: dict[bytes, command_pb2.FailedExecution], found: dict[bytes, bytes]
) -> list[bytes]:
    """Releases the executions that a worker failed only because it lacks their handler, and returns their keys.

    Workers of release 0.1.0 do not declare their handlers, so they can be leased work that they cannot run. Releasing
    the execution lets another worker take it without using up an attempt.
    """
    refused = [
        execution_key
        for execution_key, failure in failed.items()
        if HANDLER_MISSING_CLASS in failure.error_classes and found[execution_key][_STATUS] in RELEASE
    ]
    if not refused or context.level < levels.HANDLER_ROUTING:
        return []
    session, token = keys.unpack_pair(lease)
    profiles = (context.catalog.profile(found[execution_key][rows.EXECUTION_PROFILE]) for execution_key in refused)
    if not missing_handlers.remember(context, session, (profile.message.handler for profile in profiles)):
        return []
    block = command_pb2.LeasedBlock(token=token, executions=b"".join(refused))
    apply_release(context, command_pb2.Release(blocks=[block]))
    return refused
