"""Applies ReplayDeadLetters and DiscardDeadLetters. A dead letter is an execution that has failed permanently.

A replay starts a new execution and records its id in the dead letter's row. A discard only flags the row. In both cases
the execution stays in the state DEAD_LETTER, but leaves the index of dead letters that await an operator.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import ExecutionNotFound, IllegalTransition, InvalidField, NotDeadLetter
from raftsched.model.limits import REPLAY_MAX_EXECUTIONS, SMALL_PAYLOAD_MAX_BYTES
from raftsched.model.transitions import ExecutionState
from raftsched.state.commands.job_keys import cancel_now
from raftsched.state.context import ApplyContext, check_column
from raftsched.state.results import Done, Replayed
from raftsched.state.rules import expiry
from raftsched.state.rules.children import cancelling, replaying
from raftsched.state.rules.creation import returning_names
from raftsched.state.rules.dependencies import kept_instances
from raftsched.state.rules.executions import current_handler, notes
from raftsched.state.rules.job_keys import holders, places
from raftsched.state.rules.job_keys.decision import tenant_of
from raftsched.state.rules.metrics import stored_counts
from raftsched.state.rules.occurrences import deferral, overlap
from raftsched.state.rules.replacement import late_replays
from raftsched.state.rules.retention import kept_children
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions import families, superseded, trees
from raftsched.store.executions.replays import keeps_payload
from raftsched.store.jobs import job_table, key_rows, movable_payloads, payloads
from raftsched.store.jobs.retired_replays import takes_replays
from raftsched.v1 import event_pb2, execution_pb2, worker_pb2

# The most bytes of large payloads that one command copies.
_COPIED_MAX_BYTES = 32 << 20


def apply_replay_dead_letters(context: ApplyContext, command: command_pb2.ReplayDeadLetters) -> Replayed:
    """Starts a new execution for each dead letter. One that was replayed before yields the id of that replay.

    The execution is deferred while the job's overlap policy has no place for it (rules/occurrences/deferral.py).

    Raises InvalidField, ExecutionNotFound, NotDeadLetter or IllegalTransition.
    """
    asked = _requested_keys(command.executions)
    found = dict(context.executions.get_many(asked))
    job_rows = dict(
        job_table.get_many(context.writer, [execution_row[rows.EXECUTION_JOB] for execution_row in found.values()])
    )
    for position, execution_key in enumerate(asked):
        _check(context, position, execution_key, found, job_rows)
        if problem := replaying.refusal(
            context, execution := keys.unpack_id(execution_key), found[execution_key], command
        ):
            raise IllegalTransition(problem, field=f"execution_ids[{position}]", execution=str(execution))
    _check_copies(context, found)
    outdated = _outdated_replays(context, asked, found)
    if command.from_entry and not any(found[asked[0]][rows.EXECUTION_REPLAYED_AS]):
        replaying.forget_from(context, keys.unpack_id(asked[0]), found[asked[0]], command.from_entry)
    replays: dict[bytes, int] = {}
    already_replayed = []
    for execution_key in _in_running_order(context, asked, found, job_rows):
        old = rows.ExecutionRow.unpack(found[execution_key])
        if old.replayed_as:
            replays[execution_key] = old.replayed_as
            already_replayed.append(keys.unpack_id(execution_key))
            continue
        replays[execution_key] = _start_replay(context, execution_key, found[execution_key], old, job_rows)
        replaying.on_replayed(
            context, keys.unpack_id(execution_key), found[execution_key], replays[execution_key], command
        )
        holders.on_replayed(context, old.job)
        # This comes after the families are updated, so that a replay does not wait for orphans that it takes over.
        packed_job = keys.pack_id(old.job)
        deferral.admit(context, packed_job, job_rows[packed_job], keys.pack_id(replays[execution_key]))
        if command.keep_progress:
            notes.copy_progress(context, execution_key, keys.pack_id(replays[execution_key]))
    for packed_job in outdated:
        cancel_now(context, [packed_job], worker_pb2.CANCEL_REASON_REPLACED)
    return Replayed([replays[execution_key] for execution_key in asked], already_replayed)


def apply_discard_dead_letters(context: ApplyContext, command: command_pb2.DiscardDeadLetters) -> Done:
    """Discards each dead letter that is still unresolved. Raises InvalidField, ExecutionNotFound or NotDeadLetter."""
    asked = _requested_keys(command.executions)
    found = dict(context.executions.get_many(asked))
    for position, execution_key in enumerate(asked):
        _check_is_dead(position, execution_key, found)
    for execution_key in dict.fromkeys(asked):
        old = rows.ExecutionRow.unpack(found[execution_key])
        if not old.replayed_as:
            _resolve(context, execution_key, found[execution_key], old, rows.DISCARDED)
            kept_instances.discarded(context, found[execution_key][rows.EXECUTION_JOB], old.scheduled_for_ms)
            if family := families.of_execution(context.writer, keys.unpack_id(execution_key)):
                cancelling.cancel_family(context, family)
                kept_children.release(context, family)
    return Done()


def find_old(context: ApplyContext, until_ms: int, start: bytes, limit: int) -> tuple[list[int], bytes]:
    """Returns the ids of unresolved dead letters that failed by `until_ms`, and the position at which to continue.

    It reads at most `limit` entries of the index, from the position `start`. The position is empty at both ends.
    """
    cursor = context.writer.cursor(context.tables.dead_letters)
    found: list[int] = []
    for _ in range(limit):
        if not cursor.set_range(start):
            return found, b""
        namespace, dead_ms, execution = keys.unpack_dead_letter(cursor.key())
        if dead_ms <= until_ms:
            found.append(execution)
            start = keys.dead_letter(namespace, dead_ms, execution + 1)
        else:
            # The other dead letters of this namespace are younger still.
            start = keys.dead_letter(namespace, keys.MAX_MS, 0)
    return found, start


def _requested_keys(executions: bytes) -> list[bytes]:
    check_column(executions, "execution_ids")
    asked = id_columns.split_ids(executions)
    if not 1 <= len(asked) <= REPLAY_MAX_EXECUTIONS:
        raise InvalidField(
            f"has {len(asked)} executions; one call takes 1–{REPLAY_MAX_EXECUTIONS:,}", field="execution_ids"
        )
    return asked


def _check_is_dead(position: int, execution_key: bytes, found: dict[bytes, bytes]) -> None:
    field, execution = f"execution_ids[{position}]", str(keys.unpack_id(execution_key))
    execution_row = found.get(execution_key)
    if execution_row is None:
        raise ExecutionNotFound(field=field, execution=execution)
    if execution_row[rows.EXECUTION_STATUS] != ExecutionState.DEAD_LETTER:
        raise NotDeadLetter(field=field, execution=execution)


def _check(
    context: ApplyContext, position: int, execution_key: bytes, found: dict[bytes, bytes], job_rows: dict[bytes, bytes]
) -> None:
    _check_is_dead(position, execution_key, found)
    field, execution, execution_row = (
        f"execution_ids[{position}]",
        str(keys.unpack_id(execution_key)),
        found[execution_key],
    )
    replayed_as = rows.ExecutionRow.unpack(execution_row).replayed_as
    if replayed_as == rows.DISCARDED:
        raise IllegalTransition("this dead letter was discarded", field=field, execution=execution)
    if replayed_as:
        return
    job_row = job_rows.get(packed_job := execution_row[rows.EXECUTION_JOB])
    # If the job's row is missing, the job was deleted and its history is still being removed.
    if job_row is None or not takes_replays(context.writer, context.level, packed_job, job_row):
        raise IllegalTransition("the job of this execution is cancelled or deleted", field=field, execution=execution)
    if trees.refuses_replay(
        context.writer,
        context.executions,
        rows.number_at(execution_row, rows.EXECUTION_JOB),
        keys.unpack_id(execution_key),
    ):
        raise IllegalTransition(
            "this dead letter belongs to a tree of jobs that was cancelled", field=field, execution=execution
        )
    job = rows.number_at(execution_row, rows.EXECUTION_JOB)
    if trees.parent_refuses_replay(context.writer, context.executions, job, in_bulk=False):
        raise IllegalTransition(f"{superseded.HANDLED}; discard it", field=field, job=str(job), execution=execution)
    if trees.is_being_handled(context.writer, context.executions, job):
        problem = f"{superseded.BEING_HANDLED}; try again after that run"
        raise IllegalTransition(problem, field=field, job=str(job), execution=execution)


def _check_copies(context: ApplyContext, found: dict[bytes, bytes]) -> None:
    """A replay is atomic, so it cannot stop when its budget is spent."""
    unresolved = ((keys.unpack_id(key), row) for key, row in found.items() if not any(row[rows.EXECUTION_REPLAYED_AS]))
    copied = (row for execution, row in unresolved if keeps_payload(context.writer, execution, row))
    sizes = (rows.number_at(row, rows.EXECUTION_PAYLOAD_BYTES) for row in copied)
    if sum(size for size in sizes if size > SMALL_PAYLOAD_MAX_BYTES) > _COPIED_MAX_BYTES:
        raise InvalidField(
            f"were triggered with over {_COPIED_MAX_BYTES >> 20} MiB of payloads; replay fewer, or use a bulk action",
            field="execution_ids",
            limit=str(_COPIED_MAX_BYTES),
        )


def _outdated_replays(context: ApplyContext, asked: list[bytes], found: dict[bytes, bytes]) -> list[bytes]:
    """Returns the jobs that lose their keys' waiting places to the new replays. Raises IllegalTransition."""
    taken: dict[bytes, bytes] = {}
    outdated = []
    for execution_key in dict.fromkeys(asked):
        packed_job = found[execution_key][rows.EXECUTION_JOB]
        digest = key_rows.of_job(context.writer, packed_job).digest
        if not digest or any(found[execution_key][rows.EXECUTION_REPLAYED_AS]):
            continue
        if waiting := taken.get(digest) or places.waiting_job(context, digest):
            # The jobs of a key first run in order of id, so an older job that waits is a replay.
            if waiting > packed_job or _are_of_different_tenants(context, [waiting, packed_job]):
                raise IllegalTransition(
                    f"job {keys.unpack_id(waiting)} has the same job key and is next to run; "
                    "cancel it, or discard this dead letter",
                    field=f"execution_ids[{asked.index(execution_key)}]",
                    execution=str(keys.unpack_id(execution_key)),
                )
            outdated.append(waiting)
        taken[digest] = packed_job
    return outdated


def _are_of_different_tenants(context: ApplyContext, packed_jobs: list[bytes]) -> bool:
    if context.level < levels.KEYS_OF_TENANTS:
        return False
    return len({tenant_of(context, job_row) for job_row in job_table.get_all(context.writer, packed_jobs)}) > 1


def _in_running_order(
    context: ApplyContext, asked: list[bytes], found: dict[bytes, bytes], job_rows: dict[bytes, bytes]
) -> list[bytes]:
    """Returns the distinct dead letters as asked, but those of a job that limits overlap by their scheduled times."""
    distinct = list(dict.fromkeys(asked))
    newest_first: dict[bytes, list[bytes]] = {
        packed_job: []
        for packed_job, job_row in job_rows.items()
        if context.catalog.profile(job_row[rows.JOB_PROFILE]).places(job_row)
    }
    for key in sorted(distinct, key=lambda key: (found[key][rows.EXECUTION_SCHEDULED_FOR], key), reverse=True):
        newest_first.get(found[key][rows.EXECUTION_JOB], []).append(key)
    return [own.pop() if (own := newest_first.get(found[key][rows.EXECUTION_JOB])) else key for key in distinct]


def _start_replay(
    context: ApplyContext,
    execution_key: bytes,
    execution_row: bytes,
    old: rows.ExecutionRow,
    job_rows: dict[bytes, bytes],
) -> int:
    """Starts the replay of one dead letter, and returns the new execution's id. Updates the job's row in `job_rows`."""
    writer, tables = context.writer, context.tables
    packed_job = execution_row[rows.EXECUTION_JOB]
    has_own = keeps_payload(writer, keys.unpack_id(execution_key), execution_row)
    present = current_handler.profile_for(context, job_rows[packed_job], execution_row, takes_payload=not has_own)
    present = late_replays.pass_to_successor(context, job_rows[packed_job], execution_row, present)
    cause = execution_pb2.EXECUTION_CAUSE_REPLAY
    payload_key = movable_payloads.key_of(writer, execution_key)
    started = overlap.start(
        context,
        packed_job,
        job_rows[packed_job],
        old.scheduled_for_ms,
        cause,
        profile=keys.pack_small_id(present.id),
        payload=payloads.read_counted(writer, tables.execution_payloads, payload_key) if has_own else None,
        ignore_overlap=True,
    )
    new_key, job_rows[packed_job] = started.execution_key, started.job_row
    assert new_key is not None, "an occurrence that ignores the overlap policy always starts"
    _resolve(context, execution_key, execution_row, old, keys.unpack_id(new_key))
    places.on_replayed(context, packed_job)
    returning_names.on_run_again(context, packed_job)
    return keys.unpack_id(new_key)


def _resolve(
    context: ApplyContext, execution_key: bytes, execution_row: bytes, old: rows.ExecutionRow, replayed_as: int
) -> None:
    """Records the dead letter as replayed or discarded, and removes it from the index of unresolved dead letters."""
    context.executions.put(
        execution_key, rows.changed_execution(execution_row, replayed_as=replayed_as), same_state=True
    )
    is_discarded = replayed_as == rows.DISCARDED
    event_type = event_pb2.EVENT_TYPE_EXECUTION_DISCARDED if is_discarded else event_pb2.EVENT_TYPE_EXECUTION_REPLAYED
    context.feed.execution(event_type, execution_key, execution_row)
    namespace = context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).namespace
    entry = keys.dead_letter(namespace, old.changed_ms, keys.unpack_id(execution_key))
    context.writer.delete(context.tables.dead_letters, entry)
    stored_counts.count_dead_letter(context, entry, -1)
    expiry.on_run_ended(context, old.job, old.scheduled_for_ms)
