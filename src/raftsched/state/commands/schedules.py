"""Applies ExtendTicks, which appends ticks to a cron schedule's tick table.

The state machine never evaluates cron expressions. The leader computes ticks ahead of time and replicates them in the
tick table. A job that has used the last stored tick is awaiting ticks. When the table grows, such jobs are stamped:
assigned their next tick and put back into the due index. If the table is final, meaning that the schedule has ended,
they become COMPLETED instead. A job that was cancelled meanwhile gets its missed ticks recorded as skipped.
"""

from collections.abc import Sequence

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.state.context import ApplyContext, grouped
from raftsched.state.memory.catalog import Schedule
from raftsched.state.memory.schedule_interning import tick_table
from raftsched.state.results import Done
from raftsched.state.rules.creation.checks import check_ticks
from raftsched.state.rules.occurrences import calendars, catch_up, completion, outages
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table
from raftsched.store.meta import meta_keys

# The most jobs that ExtendTicks itself stamps. Tick, the leader's timer command, stamps the rest later.
STAMP_AT_ONCE = 1_000

_WAITING = bytes((rows.JOB_WAITING,))
_PAUSED = bytes((rows.JOB_PAUSED,))
_ALL_SHARDS = range(keys.SHARDS)


def apply_extend_ticks(context: ApplyContext, command: command_pb2.ExtendTicks) -> Done:
    """Appends the ticks, and stamps jobs that were awaiting them. Raises InvalidField.

    Does nothing if no job uses the schedule, or if the command is stale: the table is final, does not end at the
    command's `after_ms`, or was computed from other versions of the tz database or calendars than the new ticks.
    """
    # After an outage, the leader omits the ticks that are too old to catch up on. The one tick before that gap is
    # stored, and `ticks_ms` continues after the gap.
    before_gap_ms = [command.before_omitted_ms] if command.before_omitted_ms else []
    check_ticks([*before_gap_ms, *command.ticks_ms], "ticks_ms", after_ms=command.after_ms)
    if command.omitted > keys.MAX_MS // limits.SECOND_MS:
        raise InvalidField(f"must be at most {keys.MAX_MS // limits.SECOND_MS:,} ticks", field="omitted")
    schedule = context.catalog.schedule_for(command)
    if schedule is None or schedule.every_ms or not (command.ticks_ms or command.final):
        return Done()
    if not context.ticks.rules.is_used(schedule.id):
        return Done()
    table = context.ticks.rules.of(schedule.id)
    if table.is_final or table != tick_table(command.rules) or context.ticks.last(schedule.id) != command.after_ms:
        return Done()
    if before_gap_ms:
        if not command.ticks_ms or command.ticks_ms[0] > context.now_ms:
            # Only past ticks, those of an outage, may be omitted from the table. The clock has been set back since the
            # leader chose them, so some may now lie in the future. Ignore the command.
            return Done()
        context.ticks.append(schedule, before_gap_ms)
    context.ticks.append(schedule, list(command.ticks_ms), omitted=command.omitted, is_final=command.final)
    calendars.keep_start_offset(context, schedule, command.rules)
    request_stamping(context, schedule)
    _stamp(context, schedule, STAMP_AT_ONCE)
    # Trimming is not worth trying right after an outage, when jobs still wait for old ticks.
    if not before_gap_ms:
        trim(context, schedule)
    return Done()


def request_stamping(context: ApplyContext, schedule: Schedule) -> None:
    """Requests that `stamp_some` visit the schedule's jobs that are awaiting ticks."""
    context.writer.put(context.tables.meta, meta_keys.meta_stamping(schedule.id), keys.pack_id(0))


def has_stampable(context: ApplyContext) -> bool:
    """Whether `stamp_some` has schedules to visit."""
    return context.writer.has_rows(context.tables.meta, meta_keys.META_STAMPING)


def stamp_some(context: ApplyContext, limit: int) -> None:
    """Assigns the next tick to up to `limit` jobs awaiting ticks, or completes them if none will come."""
    cursor = context.writer.cursor(context.tables.meta)
    while limit and cursor.set_range(meta_keys.META_STAMPING) and cursor.key().startswith(meta_keys.META_STAMPING):
        limit -= _stamp(context, context.catalog.schedule(cursor.key()[len(meta_keys.META_STAMPING) :]), limit)


def _stamp(context: ApplyContext, schedule: Schedule, limit: int) -> int:
    """Stamps up to `limit` jobs of one schedule, from the stored position on. Returns how many it read, at least 1."""
    writer, tables = context.writer, context.tables
    place = meta_keys.meta_stamping(schedule.id)
    from_job = keys.unpack_id(writer.get(tables.meta, place) or keys.pack_id(0))
    prefix = keys.pack_small_id(schedule.id)
    cursor = writer.cursor(tables.awaiting_ticks)
    found: list[tuple[bytes, bytes]] = []
    rest = None
    for key, deferred in cursor.iternext() if cursor.set_range(keys.awaiting_ticks(schedule.id, from_job)) else ():
        if not key.startswith(prefix):
            break
        if len(found) == limit:
            rest = key[keys.AWAITING_TICKS_JOB]
            break
        found.append((key, deferred))
    if live := [key for key, deferred in found if not deferred]:
        _stamp_jobs(context, schedule, live)
    for key, deferred in found:
        if deferred:
            outages.record_deferred_skip(context, schedule, key[keys.AWAITING_TICKS_JOB], deferred)
    # The position is written last. Completing the jobs of an ended schedule may call `request_stamping` for this same
    # schedule. That would repeat the visit needlessly, so the request is overwritten here.
    if rest is not None:
        writer.put(tables.meta, place, rest)
    else:
        writer.delete(tables.meta, place)
    return max(len(found), 1)


def _stamp_jobs(context: ApplyContext, schedule: Schedule, awaiting_keys: list[bytes]) -> None:
    writer, tables = context.writer, context.tables
    timetable = context.ticks.timetable(schedule)
    found = job_table.get_all(writer, [key[keys.AWAITING_TICKS_JOB] for key in awaiting_keys])
    packed_jobs, job_values, gone = [], [], []
    due_jobs, due_ms = [], []
    for tick, jobs in grouped(
        [job_row[rows.JOB_SCHEDULED_FOR] for job_row in found], list(zip(awaiting_keys, found, strict=True))
    ):
        next_ms = timetable.after(keys.unpack_id(tick))
        if next_ms is None:
            if timetable.has_ended():
                _complete(context, jobs)
            continue
        following = keys.pack_id(next_ms)
        for key, job_row in jobs:
            job = keys.unpack_id(key[keys.AWAITING_TICKS_JOB])
            profile = context.catalog.profile(job_row[rows.JOB_PROFILE])
            is_paused = job_row[rows.JOB_STATE] == rows.JOB_PAUSED
            if not is_paused:
                due_jobs.append(job)
                due_ms.append(profile.due_ms(job, next_ms))
            else:
                # Correct the saved sequence number of the job's next tick. The pause assumed that this tick directly
                # follows the table's last one, but it comes later if the job was created after an outage.
                extra = keys.extra(key[keys.AWAITING_TICKS_JOB], keys.EXTRA_TICK_NUMBER)
                writer.put(tables.extras, extra, keys.pack_id(timetable.newest_number(next_ms)))
            state = _PAUSED if is_paused else _WAITING
            job_values.append(
                state + job_row[rows.JOB_LAST_EXECUTION] + following + job_row[rows.JOB_AFTER_SCHEDULED_FOR]
            )
            packed_jobs.append(key[keys.AWAITING_TICKS_JOB])
            gone.append(key)
    if gone:
        writer.delete_many(tables.awaiting_ticks, gone)
        job_table.put_heads(writer, packed_jobs, job_values)
        context.due.put_jobs(due_jobs, due_ms, rows.DUE_TICK)


def _complete(context: ApplyContext, jobs: Sequence[tuple[bytes, bytes]]) -> None:
    """Completes jobs whose schedule has no further tick. A paused job is completed only after it is resumed."""
    over = [(key, job_row) for key, job_row in jobs if job_row[rows.JOB_STATE] == rows.JOB_AWAITING_TICKS]
    if over:
        context.writer.delete_many(context.tables.awaiting_ticks, [key for key, _ in over])
    for key, job_row in over:
        completion.complete(context, key[keys.AWAITING_TICKS_JOB], job_row)


def trim(context: ApplyContext, schedule: Schedule) -> None:
    """Deletes the schedule's old ticks that no job can need any more.

    A waiting job needs the ticks from its next one on. Jitter puts that tick at most JITTER_MAX_MS before the job's due
    time, so ticks are kept from that long before the earliest due time of any job. A paused job needs the latest past
    tick, or the latest CATCH_UP_MAX ticks if its catch-up policy runs several missed ticks. Nothing is deleted while a
    job of the schedule is awaiting ticks, or during the repair after a clock rewind: jobs that the repair has not
    reached yet need all ticks since the time that the clock was set back to.
    """
    if context.rewind.phase:
        return
    cursor = context.writer.cursor(context.tables.awaiting_ticks)
    prefix = keys.pack_small_id(schedule.id)
    if cursor.set_range(prefix) and cursor.key().startswith(prefix):
        return
    oldest_ms = context.due.next_due_ms(_ALL_SHARDS)
    needed_ms = context.now_ms if oldest_ms is None else min(oldest_ms, context.now_ms)
    kept = limits.CATCH_UP_MAX if catch_up.needs_old_ticks(context, schedule.id) else 1
    newest = context.ticks.timetable(schedule).newest_number(context.now_ms)
    context.ticks.trim(schedule, needed_ms - limits.JITTER_MAX_MS, newest - kept + 1)
