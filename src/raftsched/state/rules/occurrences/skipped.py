"""Records the occurrences that did not run, each with its reason.

Consecutive ticks that were skipped for the same reason are stored as one range. A skip is also reported to the change
feed (the log of events that clients can watch), the metrics and the job's downstreams.
"""

from raftsched.state.context import ApplyContext
from raftsched.state.memory.ticks import Timetable
from raftsched.state.rules import expiry
from raftsched.state.rules.metrics import event_counters
from raftsched.store import keys, rows
from raftsched.store.cursors import seek_before
from raftsched.v1 import execution_pb2


def announce(context: ApplyContext, packed_job: bytes, reason: int, count: int = 1) -> None:
    """Reports skipped occurrences to the change feed and the metrics."""
    context.feed.skipped(packed_job, reason)
    event_counters.skipped(context, packed_job, reason, count)


def record(
    context: ApplyContext, timetable: Timetable, packed_job: bytes, reason: int, first_ms: int, last_ms: int, count: int
) -> None:
    """Records the job's `count` ticks from `first_ms` to `last_ms` as skipped.

    If a range with the same reason ends at the tick just before `first_ms`, that range is extended.
    """
    announce(context, packed_job, reason, count)
    _notify_downstreams(context, packed_job, first_ms, last_ms)
    table = context.tables.skipped
    key = packed_job + keys.pack_id(first_ms)
    cursor = context.writer.cursor(table)
    if seek_before(cursor, key) and cursor.key()[: keys.ID_BYTES] == packed_job:
        before = rows.SkippedRow.unpack(cursor.value())
        last_before_ms = before.last_scheduled_for_ms
        # The previous range is extended only if it ends at a tick that is still in the tick table. Any other end time
        # may be a trigger's or belong to an earlier schedule, and ticks may have run since.
        is_next = (
            timetable.may_tick_at(last_before_ms)
            and timetable.holds(last_before_ms)
            and timetable.after(last_before_ms) == first_ms
        )
        if before.reason == reason and is_next and last_before_ms > _scheduled_since_ms(context, packed_job):
            key, count = cursor.key(), before.count + count
    context.writer.put(table, key, rows.SkippedRow(reason, count, last_ms).pack())
    expiry.on_range_skipped(context, packed_job, first_ms)


def _notify_downstreams(context: ApplyContext, packed_job: bytes, first_ms: int, last_ms: int) -> None:
    if context.graph.has_edges:
        context.graph.add_excluded(packed_job, first_ms, last_ms)


def _scheduled_since_ms(context: ApplyContext, packed_job: bytes) -> int:
    """Returns the time at which the job's current schedule took effect, or 0 if the schedule never changed.

    Ranges up to this time belong to an earlier schedule, and must not be extended.
    """
    since = context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_SCHEDULED_SINCE))
    return keys.unpack_id(since) if since is not None else 0


def record_one(
    context: ApplyContext, packed_job: bytes, job_row: bytes, reason: int, scheduled_for_ms: int, *, is_tick: bool
) -> None:
    """Records one occurrence as skipped.

    `is_tick` is true for a tick of the job's schedule, and false for a trigger, say.
    """
    if is_tick and job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE:
        timetable = context.ticks.timetable(context.catalog.schedule(job_row[rows.JOB_SCHEDULE]))
        record(context, timetable, packed_job, reason, scheduled_for_ms, scheduled_for_ms, 1)
        return
    key = packed_job + keys.pack_id(scheduled_for_ms)
    # An existing range that starts at this time is kept, since it may cover more occurrences.
    if context.writer.get(context.tables.skipped, key) is None:
        context.writer.put(context.tables.skipped, key, rows.SkippedRow(reason, 1, scheduled_for_ms).pack())
        expiry.on_range_skipped(context, packed_job, scheduled_for_ms)
    announce(context, packed_job, reason)
    if job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE:
        _notify_downstreams(context, packed_job, scheduled_for_ms, scheduled_for_ms)


def record_between(
    context: ApplyContext, packed_job: bytes, job_row: bytes, reason: int, after_ms: int, until_ms: int
) -> None:
    """Records the job's ticks after `after_ms` and up to `until_ms` as skipped.

    Omits ticks before the scheduled time in the job's row, and cron ticks that the tick table does not contain.
    """
    timetable = context.ticks.timetable(context.catalog.schedule(job_row[rows.JOB_SCHEDULE]))
    first_ms = timetable.first_from(keys.unpack_id(job_row[rows.JOB_SCHEDULED_FOR]), after_ms + 1)
    if first_ms is not None and first_ms <= until_ms:
        last_ms, _, more = timetable.latest(first_ms, until_ms)
        record(context, timetable, packed_job, reason, first_ms, last_ms, more + 1)


def record_passed(
    context: ApplyContext,
    timetable: Timetable,
    packed_job: bytes,
    first_ms: int,
    last_ms: int,
    count: int,
    *,
    number: int | None = None,
    jitter_ms: int,
) -> None:
    """Records the ticks that catch-up has skipped: as PAUSED if due during the job's last pause, otherwise as CATCH_UP.

    `number` is the first tick's sequence number in the schedule. It is needed to count the ticks if the tick table no
    longer has that tick. `jitter_ms` is the job's offset from a tick to its due time, and may be negative.
    """
    pause = context.writer.get(context.tables.extras, keys.extra(packed_job, keys.EXTRA_PAUSE))
    paused_ms, resumed_ms = (
        (time_ms - jitter_ms for time_ms in keys.unpack_pair(pause[: rows.PAUSE.size])) if pause else (0, 0)
    )
    # The range is split into up to three parts: before, during and after the pause.
    for until_ms, reason in (
        (paused_ms - 1, execution_pb2.SKIP_REASON_CATCH_UP),
        (resumed_ms, execution_pb2.SKIP_REASON_PAUSED),
        (last_ms, execution_pb2.SKIP_REASON_CATCH_UP),
    ):
        if first_ms > until_ms or not count:
            continue
        if until_ms >= last_ms:
            record(context, timetable, packed_job, reason, first_ms, last_ms, count)
            return
        latest_ms, _, missed = timetable.latest(first_ms, until_ms, number=number)
        following_ms = timetable.after(latest_ms)
        if following_ms is not None and _is_gap(timetable, first_ms, number, latest_ms, following_ms):
            # The boundary between this part and the next lies among ticks that the tick table no longer has. The parts
            # cannot be counted separately, so this whole part gets the reason of the next.
            continue
        record(context, timetable, packed_job, reason, first_ms, latest_ms, missed + 1)
        count -= missed + 1
        if following_ms is None:
            return
        first_ms, number = following_ms, None


def _is_gap(timetable: Timetable, first_ms: int, number: int | None, latest_ms: int, following_ms: int) -> bool:
    """Whether the tick table lacks ticks between `latest_ms` and `following_ms`, judging by their sequence numbers.

    `number` is the sequence number of the tick `first_ms`. It is used if `latest_ms` is that tick, and the table no
    longer has it.
    """
    latest = timetable.number(latest_ms)
    if latest is None and latest_ms == first_ms:
        latest = number
    following = timetable.number(following_ms)
    return latest is not None and following is not None and following > latest + 1
