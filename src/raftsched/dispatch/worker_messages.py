"""Converts between the messages of a worker stream and the state machine's commands and results.

worker_stream.py uses it to validate a worker's messages, and to encode leases. Each command is returned with its number
of operations: the size by which commands are batched into log entries. A large message becomes several commands.
"""

import itertools
import operator
from collections.abc import Sequence
from functools import lru_cache

from raftsched.common.masking import mask_strong
from raftsched.dispatch.lease_features import ENCODED_FEATURES
from raftsched.internal.v1 import command_pb2
from raftsched.model import disk_refusal, levels, utf8
from raftsched.model.alerts import ERROR_MAX_LENGTH
from raftsched.model.errors import InvalidField, ProtocolViolation
from raftsched.model.limits import (
    BACKOFF_MAX_MS,
    ERROR_CLASS_MAX_LENGTH,
    ERROR_CLASSES_MAX_COUNT,
    ERROR_MAX_BYTES,
    LONG_OUTPUT_MAX_BYTES,
    OUTPUT_MAX_BYTES,
    OUTPUT_OFFSET_LIMIT,
    PROGRESS_MESSAGE_MAX_LENGTH,
    RESULT_MAX_BYTES,
)
from raftsched.model.wire_format import repeated, with_length
from raftsched.state.commands import claim_starts
from raftsched.state.commands.keep_notes import MAX_NOTES, check_note
from raftsched.state.results import Leased
from raftsched.store.executions import similar_texts
from raftsched.store.id_columns import pack_ids
from raftsched.store.keys import ID_BYTES, MAX_MS
from raftsched.v1 import execution_pb2, worker_pb2

# A worker leases a few thousand executions at most, so a message about more is a mistake or an attack.
MAX_ITEMS = 10_000
_ENCODINGS = frozenset(execution_pb2.ResultEncoding.values())
MAX_HELD_TOKENS = 100_000
# The most executions in one Ack, and in one Fail, command. The second is lower because a failure writes several rows.
COMPLETED_AT_ONCE = 4_000
FAILED_AT_ONCE = 1_000
# The most *failure blocks* in one Fail command: groups of failures with the same lease, error class and retry settings.
# Applying a block rewrites its lease's row, so with more blocks it is cheaper to list the failures singly, which
# rewrites each lease once.
MAX_FAILED_BLOCKS = 50
# The most result bytes in one message, because they may all go into a single log entry.
MAX_RESULT_BYTES = 8 * 1024 * 1024
# The most output in one KeepNotes command.
_NOTES_BYTES = MAX_NOTES * OUTPUT_MAX_BYTES
# A stream starts its list of job settings afresh when it has more than this many, which bounds the memory at both ends.
MAX_KNOWN_SETTINGS = 1_000
# The tag and the length of a short payload.
_PAYLOAD_HEADER_BYTES = 2
_NO_TIME = f"must be 0–{MAX_MS - 1:,} ms since 1970"
RESULT_TOO_LARGE = "raftsched.ResultTooLarge"
# An error is masked before it is cut, so that no part of a secret remains. This much of it is searched.
_MASKED_ERROR_LENGTH = 2 * ERROR_MAX_BYTES


def lease_message(
    leased: Leased, known_settings: dict[bytes, int] | None = None, level: int = levels.HIGHEST
) -> tuple[worker_pb2.ServerMessage, int]:
    """Returns the message for a lease, and its approximate size. Columns of default values stay empty (worker.proto).

    `known_settings` has the index of each JobKind that the worker knows, and is updated. It is None for a worker
    without exchanges, which gets a JobKind for each distinct tenant and settings in every batch.
    """
    message = worker_pb2.ServerMessage()
    # The batch is filled in place, because copying it costs as much as building it.
    batch = message.lease_batch
    batch.token = leased.token
    batch.execution_ids.extend(leased.executions)
    batch.MergeFromString(with_length(batch.JOB_IDS_FIELD_NUMBER, leased.encoded_jobs))
    batch.scheduled_for_ms.extend(leased.scheduled_for_ms)
    batch.traces.extend(leased.traces)
    settings = leased.settings
    if known_settings is None:
        known_settings, settings = {}, [*map(operator.add, settings, map(_encode_tenant, leased.tenants))]
    elif any(leased.tenants):
        batch.tenants.extend(leased.tenants)
    if len(known_settings) > MAX_KNOWN_SETTINGS:
        known_settings.clear()
    batch.known_kinds = len(known_settings)
    if new := [one for one in dict.fromkeys(settings) if one not in known_settings]:
        known_settings.update(zip(new, itertools.count(len(known_settings))))
        batch.MergeFromString(repeated(batch.KINDS_FIELD_NUMBER, new))
    if len(known_settings) > 1:
        batch.kind_indexes.extend([*map(known_settings.__getitem__, settings)])
    if leased.attempts.count(1) < len(leased.attempts):
        batch.attempts.extend(leased.attempts)
    for execution, upstreams in leased.upstreams:
        listed = batch.upstreams.add(execution_id=execution)
        for upstream in upstreams:
            add = listed.executions.add if upstream.execution else listed.others.add
            added = add(node=upstream.node, job_id=upstream.job, execution_id=upstream.execution, state=upstream.state)
            if upstream.error or upstream.error_class:
                added.error, added.error_class = upstream.error, upstream.error_class
    batch.MergeFromString(ENCODED_FEATURES[level])
    if leased.journal_entries:
        batch.journal_entries.update(leased.journal_entries)
    if leased.rounds:
        batch.rounds.update(leased.rounds)
    if leased.with_cleanups:
        batch.with_cleanups.extend(leased.with_cleanups)
    for execution, row in leased.progress.items():
        batch.progress[execution].CopyFrom(
            worker_pb2.ProgressReport(value=row.value, total=row.total, message=row.message)
        )
    # ByteSize serializes the message, so the payloads are added after it.
    size_bytes = batch.ByteSize() + sum(map(len, leased.payloads)) + _PAYLOAD_HEADER_BYTES * len(leased.payloads)
    batch.payloads.extend(leased.payloads)
    return message, size_bytes


@lru_cache(maxsize=1 << 14)
def _encode_tenant(tenant: str) -> bytes:
    return worker_pb2.JobKind(tenant=tenant).SerializeToString()


def ack_commands(ack: worker_pb2.Ack) -> list[tuple[command_pb2.Command, int]]:
    """Returns the commands for an Ack message. Raises ProtocolViolation, which names the invalid field.

    An execution whose result has more than RESULT_MAX_BYTES fails permanently, and the others succeed.
    """
    _check_items(len(ack.leases), "ack.leases")
    command = command_pb2.Command()
    too_large = worker_pb2.Fail()
    items = result_bytes = 0
    add_block = command.ack.blocks.add
    for number, completed in enumerate(ack.leases):
        ids, started_ms, ended_ms, results, encodings = _checked_columns(completed, number)
        items = _check_items(items + len(ids), "ack.leases")
        size_bytes = sum(map(len, results))
        if size_bytes > RESULT_MAX_BYTES and max(map(len, results)) > RESULT_MAX_BYTES:
            fitting = _without_too_large(completed, too_large)
            ids, started_ms, ended_ms, results, encodings = _checked_columns(fitting, number)
            size_bytes = sum(map(len, results))
        result_bytes += size_bytes
        add_block(
            token=completed.token,
            executions=pack_ids(ids),
            started_ms=pack_ids(started_ms),
            ended_ms=pack_ids(ended_ms),
            results=results,
            result_encodings=_packed_encodings(encodings),
        )
    if result_bytes > MAX_RESULT_BYTES:
        raise ProtocolViolation(
            f"holds results of {result_bytes:,} bytes; send at most {MAX_RESULT_BYTES:,} in a message",
            field="ack.leases",
        )
    command.ack.SetInParent()
    parts = in_parts(command, items - len(too_large.failures))
    return parts + in_parts(*fail_command(too_large)) if too_large.failures else parts


def _checked_columns(
    completed: worker_pb2.Completed, number: int
) -> tuple[list[int], list[int], list[int], list[bytes], Sequence[int]]:
    """Returns the columns of `Ack.leases[number]` as lists, which are much faster to read. Raises ProtocolViolation."""
    ids, started_ms, ended_ms = completed.execution_ids[:], completed.started_ms[:], completed.ended_ms[:]
    results, encodings = completed.results[:], completed.result_encodings[:]

    def violation(column: str, problem: str) -> ProtocolViolation:
        return ProtocolViolation(problem, field=f"ack.leases[{number}].{column}")

    for column, times_ms in (("started_ms", started_ms), ("ended_ms", ended_ms)):
        if len(times_ms) != len(ids):
            raise violation(column, f"has {len(times_ms)} values for {len(ids)} execution_ids")
        if ids and not _are_times(times_ms):
            raise violation(column, _NO_TIME)
    if results and len(results) != len(ids):
        raise violation("results", f"has {len(results)} values for {len(ids)} execution_ids")
    if encodings and len(encodings) != len(results):
        raise violation("result_encodings", f"has {len(encodings)} values for {len(results)} results")
    return ids, started_ms, ended_ms, results, encodings


def _packed_encodings(encodings: Sequence[int]) -> bytes:
    """Returns one byte for each encoding. An encoding of a later release becomes UNSPECIFIED."""
    return bytes(
        encodings if _ENCODINGS.issuperset(encodings) else [one if one in _ENCODINGS else 0 for one in encodings]
    )


def _without_too_large(completed: worker_pb2.Completed, too_large: worker_pb2.Fail) -> worker_pb2.Completed:
    """Returns the executions whose results fit, and adds a failure to `too_large` for each other one."""
    fitting = worker_pb2.Completed(token=completed.token)
    columns = (completed.execution_ids, completed.started_ms, completed.ended_ms, completed.results)
    for at, (execution, started_ms, ended_ms, result) in enumerate(zip(*columns, strict=True)):
        if len(result) <= RESULT_MAX_BYTES:
            fitting.execution_ids.append(execution)
            fitting.started_ms.append(started_ms)
            fitting.ended_ms.append(ended_ms)
            fitting.results.append(result)
            fitting.result_encodings.extend(completed.result_encodings[at : at + 1])
        else:
            too_large.failures.add(
                token=completed.token,
                execution_id=execution,
                started_ms=started_ms,
                ended_ms=ended_ms,
                error=f"the handler returned {len(result):,} bytes; at most {RESULT_MAX_BYTES:,} are allowed: store"
                " it elsewhere, and return its location",
                error_class=RESULT_TOO_LARGE,
                permanent=True,
            )
    return fitting


def fail_commands(fail: worker_pb2.Fail) -> list[tuple[command_pb2.Command, int]]:
    """Returns the commands for a Fail message. Raises ProtocolViolation."""
    count = _check_items(len(fail.failures), "fail.failures")
    _mask_errors(fail.failures)
    parts = [fail.failures[first : first + FAILED_AT_ONCE] for first in range(0, count, FAILED_AT_ONCE)]
    commands = [(command, len(part)) for part in parts if (command := _in_blocks(part)) is not None]
    if commands and len(commands) == len(parts):
        return commands
    return in_parts(*fail_command(fail))


def _mask_errors(failures: Sequence[worker_pb2.Failure]) -> None:
    """Masks secrets in place, because any program can be a worker. Most messages have none, which one search shows."""
    errors = "\n".join({one.error[:_MASKED_ERROR_LENGTH] for one in failures})
    if mask_strong(errors) != errors:
        for one in failures:
            one.error = mask_strong(one.error[:_MASKED_ERROR_LENGTH], everywhere=True)


def caused_by_suspension(fail: worker_pb2.Fail) -> list[worker_pb2.Failure]:
    """Returns the retryable failures whose handlers had a call refused while full disks suspended work."""
    return [one for one in fail.failures if disk_refusal.SUSPENSION in one.error and not (one.permanent or one.snooze)]


def _in_blocks(failures: Sequence[worker_pb2.Failure]) -> command_pb2.Command | None:
    """Returns a Fail with similar failures grouped into failure blocks, or None if they must be listed singly.

    That is so if they form too many blocks, repeat an execution, or include a snooze, a cancel or an invalid value.
    """
    groups: dict[tuple[object, ...], dict[int, worker_pb2.Failure]] = {}
    for one in failures:
        if one.cancels:
            return None
        shared = (
            one.token,
            one.permanent,
            one.retry_after_ms,
            one.snooze,
            one.still_runs,
            one.error_class,
            *one.error_bases[:],
        )
        groups.setdefault(shared, {})[one.execution_id] = one
    if len(groups) > MAX_FAILED_BLOCKS or len(set().union(*groups.values())) < len(failures):
        return None
    command = command_pb2.Command()
    for by_id in groups.values():
        executions = sorted(by_id)
        alike = [by_id[execution] for execution in executions]
        first, started_ms, ended_ms = alike[0], [one.started_ms for one in alike], [one.ended_ms for one in alike]
        if first.snooze or not _are_times(started_ms + ended_ms) or not 0 <= first.retry_after_ms <= BACKOFF_MAX_MS:
            return None
        command.fail.blocks.add(
            token=first.token,
            executions=pack_ids(executions),
            started_ms=pack_ids(started_ms),
            ended_ms=pack_ids(ended_ms),
            errors=similar_texts.pack(_cut([one.error for one in alike])),
            permanent=first.permanent,
            error_classes=_error_classes(first),
            retry_after_ms=first.retry_after_ms,
            still_runs=first.still_runs,
        )
    return command


def _cut(errors: list[str]) -> list[str]:
    # A character has at most four bytes in UTF-8, so short texts need not be encoded to be measured.
    if 4 * max(map(len, errors)) <= ERROR_MAX_BYTES:
        return errors
    return [error.encode()[:ERROR_MAX_BYTES].decode(errors="ignore") for error in errors]


def fail_command(fail: worker_pb2.Fail) -> tuple[command_pb2.Command, int]:
    """Returns a Fail that lists each failure, with its error text and classes truncated. Raises ProtocolViolation."""
    _check_items(len(fail.failures), "fail.failures")
    command = command_pb2.Command()
    command.fail.SetInParent()
    for number, failure in enumerate(fail.failures):
        if not _are_times((failure.started_ms, failure.ended_ms)):
            raise ProtocolViolation(_NO_TIME, field=f"fail.failures[{number}].started_ms/ended_ms")
        if not 0 <= failure.retry_after_ms <= BACKOFF_MAX_MS:
            raise ProtocolViolation(
                f"must be between 0 and {BACKOFF_MAX_MS}, not {failure.retry_after_ms}",
                field=f"fail.failures[{number}].retry_after_ms",
            )
        if failure.snooze and (failure.permanent or not failure.retry_after_ms):
            raise ProtocolViolation(
                "requires retry_after_ms, and cannot be combined with permanent",
                field=f"fail.failures[{number}].snooze",
            )
        if failure.cancels and not failure.permanent:
            raise ProtocolViolation("requires permanent", field=f"fail.failures[{number}].cancels")
        command.fail.failures.add(
            token=failure.token,
            execution=failure.execution_id,
            started_ms=failure.started_ms,
            ended_ms=failure.ended_ms,
            error=failure.error.encode()[:ERROR_MAX_BYTES].decode(errors="ignore"),
            permanent=failure.permanent,
            error_classes=_error_classes(failure),
            retry_after_ms=failure.retry_after_ms,
            snooze=failure.snooze,
            still_runs=failure.still_runs,
            cancels=failure.cancels,
        )
    return command, len(fail.failures)


def in_parts(command: command_pb2.Command, ops: int) -> list[tuple[command_pb2.Command, int]]:
    """Splits a large Ack or Fail into several commands, so that applying it does not delay all other work."""
    is_ack = command.HasField("ack")
    at_once = COMPLETED_AT_ONCE if is_ack else FAILED_AT_ONCE
    if ops <= at_once:
        return [(command, ops)]
    parts: list[tuple[command_pb2.Command, int]] = []
    for block in command.ack.blocks:
        count = len(block.executions) // ID_BYTES
        for first in range(0, count, at_once):
            last = min(first + at_once, count)
            column = slice(first * ID_BYTES, last * ID_BYTES)
            # A lease block joins the previous part if it fits, since there may be thousands of blocks of one execution
            # each.
            part, filled = (
                parts.pop() if parts and parts[-1][1] + last - first <= at_once else (command_pb2.Command(), 0)
            )
            part.ack.blocks.add(
                token=block.token,
                executions=block.executions[column],
                started_ms=block.started_ms[column],
                ended_ms=block.ended_ms[column],
                results=block.results[first:last],
                result_encodings=block.result_encodings[first:last],
            )
            parts.append((part, filled + last - first))
    for first in range(0, len(command.fail.failures), at_once):
        failures = command.fail.failures[first : first + at_once]
        parts.append((command_pb2.Command(fail=command_pb2.Fail(failures=failures)), len(failures)))
    return parts


def _error_classes(failure: worker_pb2.Failure) -> list[str]:
    names = [failure.error_class, *failure.error_bases[: ERROR_CLASSES_MAX_COUNT - 1]]
    return [name[:ERROR_CLASS_MAX_LENGTH] for name in names if name]


def note_commands(notes: Sequence[worker_pb2.Note], field: str) -> list[tuple[command_pb2.Command, int]]:
    """Returns the commands that store handlers' output and progress, truncated. Raises ProtocolViolation."""
    if not notes:
        return []
    _check_items(len(notes), field)
    parts: list[list[worker_pb2.Note]] = [[]]
    part_bytes = 0
    for number, note in enumerate(notes):
        _mask_output(note)
        output_bytes = _cut_output(note)
        if note.warning:
            note.warning = mask_strong(note.warning[:_MASKED_ERROR_LENGTH])[:ERROR_MAX_LENGTH]
        if note.HasField("progress"):
            message = mask_strong(note.progress.message[:_MASKED_ERROR_LENGTH])
            note.progress.message = message[:PROGRESS_MESSAGE_MAX_LENGTH]
        try:
            check_note(note, f"{field}[{number}]")
        except InvalidField as error:
            raise ProtocolViolation(error.message, field=error.field) from error
        if len(parts[-1]) == MAX_NOTES or part_bytes + output_bytes > _NOTES_BYTES:
            parts.append([])
            part_bytes = 0
        parts[-1].append(note)
        part_bytes += output_bytes
    return [(command_pb2.Command(keep_notes=command_pb2.KeepNotes(notes=part)), len(part)) for part in parts]


def _mask_output(note: worker_pb2.Note) -> None:
    head, tail = note.output_head, note.output
    if len(head) + len(tail) > LONG_OUTPUT_MAX_BYTES:
        # This bounds the search.
        _cut_output(note)
        head, tail = note.output_head, note.output
    note.output_head, note.output = head and mask_strong(head), tail and mask_strong(tail)


def _cut_output(note: worker_pb2.Note) -> int:
    """Cuts the note's output to the limit of its kind, and returns the bytes that are left."""
    if note.output_kind not in (worker_pb2.OUTPUT_KIND_FINAL, worker_pb2.OUTPUT_KIND_CHECKPOINT):
        tail = utf8.last(note.output.encode(), OUTPUT_MAX_BYTES)
        note.output_head, note.omitted_bytes, note.output = "", 0, tail.decode()
        return len(tail)
    head, tail = note.output_head.encode(), note.output.encode()
    is_final = note.output_kind == worker_pb2.OUTPUT_KIND_FINAL
    max_bytes = LONG_OUTPUT_MAX_BYTES if is_final else OUTPUT_MAX_BYTES
    # `check_note` refuses an impossible `omitted_bytes`.
    if (given_bytes := len(head) + len(tail)) > max_bytes and note.omitted_bytes <= OUTPUT_OFFSET_LIMIT:
        if not note.omitted_bytes:
            head = tail = head + tail
        head = utf8.first(head, max(max_bytes // 4, max_bytes - len(tail)) if is_final else 0)
        tail = utf8.last(tail, max_bytes - len(head))
        note.output_head, note.output = head.decode(), tail.decode()
        note.omitted_bytes += given_bytes - len(head) - len(tail)
    return len(head) + len(tail)


def started_command(started: worker_pb2.Started) -> tuple[command_pb2.Command, int]:
    """Returns the command that records executions as RUNNING. Raises ProtocolViolation."""
    if not _are_times((started.started_ms,)):
        raise ProtocolViolation(_NO_TIME, field="started.started_ms")
    items = _checked_items(started.leases, "started.leases")
    command = command_pb2.Command()
    # Each lease block has the time, and not the command, so that commands can be merged.
    command.started.SetInParent()
    for lease in started.leases:
        command.started.blocks.add(
            token=lease.token, executions=pack_ids(lease.execution_ids), started_ms=started.started_ms
        )
    return command, items


def claim_command(session: int, claims: worker_pb2.ClaimStarts) -> tuple[command_pb2.Command, int]:
    """Returns the command for a ClaimStarts message. Raises ProtocolViolation."""
    try:
        ops = claim_starts.checked_size(claims)
    except InvalidField as error:
        raise ProtocolViolation(error.message, field=error.field) from error
    command = command_pb2.Command()
    command.claim_starts.sessions.add(session=session, request=claims)
    return command, ops


def release_command(release: worker_pb2.Release) -> tuple[command_pb2.Command, int]:
    """Returns the command that releases executions which the worker will not run. Raises ProtocolViolation."""
    items = _checked_items(release.leases, "release.leases")
    command = command_pb2.Command()
    command.release.SetInParent()
    for lease in release.leases:
        command.release.blocks.add(token=lease.token, executions=pack_ids(lease.execution_ids))
    return command, items


def renew_command(session: int, heartbeat: worker_pb2.Heartbeat, grant_timeout_ms: int) -> command_pb2.Command:
    """Returns the command that renews `session`. Raises ProtocolViolation.

    It lists the tokens of the leases that the worker has. Any other lease of the session is released once it is older
    than `grant_timeout_ms`.
    """
    if len(heartbeat.held_tokens) > MAX_HELD_TOKENS:
        raise ProtocolViolation(f"more than {MAX_HELD_TOKENS} values", field="heartbeat.held_tokens")
    renew = command_pb2.Renew(grant_timeout_ms=grant_timeout_ms)
    renew.sessions.add(
        session=session,
        held_tokens=pack_ids(heartbeat.held_tokens[:]),
        sequence=heartbeat.sequence,
        draining=heartbeat.draining,
        is_stalled=heartbeat.is_stalled,
        warning=heartbeat.warning and mask_strong(heartbeat.warning[:_MASKED_ERROR_LENGTH])[:ERROR_MAX_LENGTH],
    )
    return command_pb2.Command(renew=renew)


def _checked_items(leases: Sequence[worker_pb2.LeasedExecutions], field: str) -> int:
    """Returns the number of executions in all `leases`. Raises ProtocolViolation if it exceeds MAX_ITEMS.

    The number of leases has the same bound, since even an empty one takes time to process.
    """
    _check_items(len(leases), field)
    return _check_items(sum(len(lease.execution_ids) for lease in leases), field)


def _are_times(times_ms: Sequence[int]) -> bool:
    return min(times_ms) >= 0 and max(times_ms) < MAX_MS


def _check_items(items: int, field: str) -> int:
    if items > MAX_ITEMS:
        raise ProtocolViolation(f"holds {items} executions; send at most {MAX_ITEMS} in a message", field=field)
    return items
