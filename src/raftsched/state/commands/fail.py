"""Applies Fail, a worker's report that attempts have failed, or were snoozed or cancelled by their handlers.

Executions of one lease that failed in the same way arrive together as a FailedBlock, and the others are listed one by
one. All of them are applied as one batch. A report whose fencing token is no longer valid is stale, and changes
nothing.
"""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.model.handler_sets import HANDLER_MISSING_CLASS
from raftsched.model.retry import OUTCOME_UNKNOWN_CLASS, RUN_TIMEOUT_CLASS
from raftsched.state.commands.acknowledge import check_total, release
from raftsched.state.context import ApplyContext, check_column, check_time, check_time_column
from raftsched.state.results import Acknowledged
from raftsched.state.rules.children import cancelling, journal, waiting
from raftsched.state.rules.executions import (
    at_most_once,
    batch_failures,
    failures,
    lease_blocks,
    missing_handlers,
    reports,
    run_times,
    stopping_handlers,
    unknown_fields,
)
from raftsched.state.rules.executions.transitions import FAIL, RELEASE, is_in
from raftsched.state.rules.job_keys import holders
from raftsched.state.rules.metrics import event_counters
from raftsched.store import arrays, id_columns, keys
from raftsched.store.arrays import Ints, Mask
from raftsched.store.executions import journals, similar_texts
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.v1.worker_pb2 import CANCEL_REASON_RUN_TIMEOUT

_SNOOZE_FAILS = b"the attempt ended unfinished, and at_most_once forbids starting it again: "
# The classes of failures with which a worker reports that it has cut a handler off.
_CUT_OFF_CLASSES = frozenset((RUN_TIMEOUT_CLASS, OUTCOME_UNKNOWN_CLASS))


class _Report:
    """The failures of a command as columns. All lists but those of blocks have an item for each reported execution."""

    def __init__(self, command: command_pb2.Fail) -> None:
        self.blocks: list[reports.ReportedLeaseBlock] = list(command.blocks)
        self.started_ms: list[int] = []
        self.ended_ms: list[int] = []
        self.errors: list[bytes] = []
        self.details: list[failures.Failure] = []
        self.snoozes: list[bool] = []
        self.cancels: list[bool] = []
        self.still_runs: list[bool] = []
        # Those of `blocks` whose handlers have ended.
        self.ended_blocks: list[reports.ReportedLeaseBlock] = [one for one in command.blocks if not one.still_runs]
        for block in command.blocks:
            self.started_ms += id_columns.unpack_ids(block.started_ms)
            self.ended_ms += id_columns.unpack_ids(block.ended_ms)
            count = len(block.executions) // keys.ID_BYTES
            self.errors += similar_texts.Texts(block.errors).all(count)
            self.details += [_detail_of(block)] * count
            self.snoozes += [False] * count
            self.cancels += [False] * count
            self.still_runs += [block.still_runs] * count
        for one in command.failures:
            self.blocks.append(command_pb2.LeasedBlock(token=one.token, executions=keys.pack_id(one.execution)))
            self.started_ms.append(one.started_ms)
            self.ended_ms.append(one.ended_ms)
            self.errors.append(one.error.encode()[: limits.ERROR_MAX_BYTES].decode(errors="ignore").encode())
            self.details.append(_detail_of(one))
            self.snoozes.append(one.snooze)
            self.cancels.append(one.cancels and one.permanent)
            self.still_runs.append(one.still_runs)
            if not one.still_runs:
                self.ended_blocks.append(self.blocks[-1])


def _detail_of(reported: command_pb2.FailedExecution | command_pb2.FailedBlock) -> failures.Failure:
    return failures.Failure(0, 0, "", reported.permanent, tuple(reported.error_classes), reported.retry_after_ms)


def apply_fail(context: ApplyContext, command: command_pb2.Fail) -> Acknowledged:
    """Records the failures, and returns the executions whose reports were stale. Raises InvalidField."""
    _check(command)
    report = _Report(command)
    leased, positions, stale = reports.match(context, report.blocks, FAIL, _have_failed_already)
    if any(HANDLER_MISSING_CLASS in detail.classes for detail in report.details):
        is_kept = ~_release_missing_handlers(context, leased, [report.details[at] for at in positions.tolist()])
        leased, positions = leased.where(is_kept), positions[is_kept]
    if leased:
        _close_journals(context, leased, report, positions)
        _end_attempts(context, leased, report, positions)
    holders.on_reports(context, report.ended_blocks, leased, stale)
    event_counters.stale(context, stale)
    return Acknowledged(stale)


def _have_failed_already(found: ExecutionBatch) -> Mask:
    return np.array(list(map(failures.failed_already, found.rows())), np.bool_)


def _close_journals(context: ApplyContext, leased: ExecutionBatch, report: _Report, positions: Ints) -> None:
    if not context.writer.has_rows(context.tables.families):
        return
    for one in journals.among(context.writer, leased.ids.tolist()):
        at = leased.ids.searchsorted(one.execution)
        position = positions.item(at)
        if not report.still_runs[position] and _CUT_OFF_CLASSES.isdisjoint(report.details[position].classes):
            journal.on_orderly_end(context, one, leased["token"].item(at))


def _end_attempts(context: ApplyContext, leased: ExecutionBatch, report: _Report, positions: Ints) -> None:
    started_ms, ended_ms = run_times.bounded_each(
        context, leased["leased_ms"], arrays.ints(report.started_ms)[positions], arrays.ints(report.ended_ms)[positions]
    )
    has_ended = ~np.array(report.still_runs)[positions]
    if stopped := leased.where(has_ended):
        run_ms = run_times.lengths_ms(stopped, started_ms[has_ended], ended_ms[has_ended])
        lease_blocks.end(context, stopped, run_ms, context.circuit_rules.least_slot_ms(context, stopped))
    if len(stopped) < len(leased):
        stopping_handlers.end_leases(context, leased.where(~has_ended), CANCEL_REASON_RUN_TIMEOUT)
    is_snooze = np.array(report.snoozes)[positions]
    if True in report.snoozes:
        is_repeat = is_snooze & at_most_once.have_begun(context, leased)
        for at in positions[is_repeat].tolist():
            report.errors[at] = (
                (_SNOOZE_FAILS + report.errors[at])[: limits.ERROR_MAX_BYTES].decode(errors="ignore").encode()
            )
        is_snooze &= ~is_repeat
        _limit_refusals(context, leased, report, positions, is_snooze)
        context.circuit_rules.on_snoozes(context, leased.where(is_snooze))

    def failure_of(at: int) -> failures.Failure:
        detail, error = report.details[positions.item(at)], report.errors[positions.item(at)].decode()
        return replace(detail, started_ms=started_ms.item(at), ended_ms=ended_ms.item(at), error=error)

    for at in is_snooze.nonzero()[0].tolist():
        waiting.snooze(context, leased.ids.item(at), leased.row(at), failure_of(at))
    is_failure = ~is_snooze
    for at in np.array(report.cancels)[positions].nonzero()[0].tolist() if True in report.cancels else ():
        if not cancelling.has_open_family(context, execution_key := keys.pack_id(leased.ids.item(at))):
            failures.cancel_by_report(context, execution_key, leased.row(at), failure_of(at))
            is_failure[at] = False
    if failed := positions[is_failure].tolist():
        ended = leased.changed(started_ms=started_ms, ended_ms=ended_ms).where(is_failure)
        batch_failures.fail(
            context, ended, id_columns.picked(report.errors, failed), id_columns.picked(report.details, failed)
        )


def _limit_refusals(
    context: ApplyContext, leased: ExecutionBatch, report: _Report, positions: Ints, is_snooze: Mask
) -> None:
    """Updates `report` for the snoozes of unknown fields, and clears `is_snooze` where their wait is over."""
    for at in is_snooze.nonzero()[0].tolist():
        position = positions.item(at)
        if unknown_fields.limits_wait(context, detail := report.details[position]):
            report.details[position] = detail = unknown_fields.on_refusal(context, leased.ids.item(at), detail)
            is_snooze[at] = not detail.permanent


def _release_missing_handlers(
    context: ApplyContext, leased: ExecutionBatch, details: Sequence[failures.Failure]
) -> Mask:
    """Releases the executions that a worker failed only because it lacks their handler, and returns which they are.

    A worker that does not declare its handlers can be leased work that it cannot run. Releasing the execution
    lets another worker take it without using up an attempt.
    """
    is_refused = np.array([HANDLER_MISSING_CLASS in detail.classes for detail in details], np.bool_) & is_in(
        leased, RELEASE
    )
    for session in arrays.distinct(leased["session"][is_refused]).tolist():
        is_own = is_refused & (leased["session"] == session)
        found = context.catalog.columns(leased["profile"][is_own]).counts
        is_refused[is_own] = missing_handlers.remember(context, session, (traits.source.handler for traits in found))
    if refused := leased.where(is_refused):
        release(context, refused)
    return is_refused


def _check(command: command_pb2.Fail) -> None:
    blocks = command.blocks
    check_total(len(command.failures) + sum(len(block.executions) for block in blocks) // keys.ID_BYTES)
    for position, block in enumerate(blocks):
        _check_block(block, f"blocks[{position}]")
    for position, failure in enumerate(command.failures):
        check_time(failure.started_ms, f"failures[{position}].started_ms")
        check_time(failure.ended_ms, f"failures[{position}].ended_ms")
        _check_failure(failure, f"failures[{position}]")


def _check_failure(failure: command_pb2.FailedExecution | command_pb2.FailedBlock, field: str) -> None:
    if not 0 <= failure.retry_after_ms <= limits.BACKOFF_MAX_MS:
        raise InvalidField(f"must be 0–{limits.BACKOFF_MAX_MS:,} ms", field=f"{field}.retry_after_ms")
    is_snooze = isinstance(failure, command_pb2.FailedExecution) and failure.snooze
    if is_snooze and (failure.permanent or not failure.retry_after_ms):
        raise InvalidField("requires retry_after_ms, and cannot be combined with permanent", field=f"{field}.snooze")
    if len(failure.error_classes) > limits.ERROR_CLASSES_MAX_COUNT or any(
        len(name) > limits.ERROR_CLASS_MAX_LENGTH for name in failure.error_classes
    ):
        raise InvalidField(
            f"may have at most {limits.ERROR_CLASSES_MAX_COUNT} names of at most "
            f"{limits.ERROR_CLASS_MAX_LENGTH} characters each",
            field=f"{field}.error_classes",
        )


def _check_block(block: command_pb2.FailedBlock, field: str) -> None:
    check_column(block.executions, f"{field}.executions")
    asked = id_columns.unpack_ids(block.executions)
    if list(asked) != sorted(set(asked)):
        raise InvalidField("must be execution ids in ascending order, without duplicates", field=f"{field}.executions")
    check_time_column(block.started_ms, f"{field}.started_ms", len(asked))
    check_time_column(block.ended_ms, f"{field}.ended_ms", len(asked))
    if not similar_texts.is_valid(block.errors, len(asked), limits.ERROR_MAX_BYTES):
        raise InvalidField(
            f"must encode {len(asked)} error texts, one for each execution, of at most "
            f"{limits.ERROR_MAX_BYTES:,} bytes each",
            field=f"{field}.errors",
        )
    _check_failure(block, field)
