"""Checks to the millisecond that no execution fires before it is due.

A job with jitter around its scheduled times may be due before them, and so may its downstreams.
"""

from dataclasses import dataclass, field

from raftsched.internal.v1 import command_pb2
from raftsched.model.jitter import job_jitter_ms
from raftsched.state.context import ApplyContext
from raftsched.state.rules.occurrences import ran_ahead
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import Wait
from raftsched.v1 import execution_pb2, job_pb2
from tests.sim.checks.ledger import JobRecord, Ledger
from tests.sim.world.timeline import Violation

# A trigger gets a scheduled time that no other occurrence has, which may lie up to this far in the future.
TRIGGERED_AHEAD_MS = 100
_OF_SCHEDULE = (0, execution_pb2.EXECUTION_CAUSE_SCHEDULE)


@dataclass(slots=True)
class DueTimes:
    """Checks the creation time of every execution. Raises Violation."""

    # Executions that began before their scheduled times.
    early: int = 0
    # Each job's jitter offset. It is cached because the job may be deleted before its downstreams start.
    _offsets_ms: dict[int, int] = field(default_factory=dict)
    # By job: the time of each update, and the jitter offset before it. The offset is 0 for a change of schedule.
    _before: dict[int, list[tuple[int, int]]] = field(default_factory=dict)

    def began(self, context: ApplyContext, execution: int, row: rows.ExecutionRow, *, is_updated: bool) -> None:
        """Checks a new execution.

        `is_updated` means that an update of the job fired it, which cuts a jitter delay short.
        """
        scheduled_ms, cause = row.scheduled_for_ms, row.cause
        due_ms = self._due_ms(context, row.job, row.profile, scheduled_ms)
        if cause == execution_pb2.EXECUTION_CAUSE_TRIGGER:
            due_ms = scheduled_ms - TRIGGERED_AHEAD_MS
        elif cause == execution_pb2.EXECUTION_CAUSE_BACKFILL:
            due_ms = scheduled_ms
        elif cause not in _OF_SCHEDULE or is_updated:
            due_ms = min(due_ms, scheduled_ms)
        # A tick that was due before a clock rewind may leave a queue, be replayed or start its downstreams afterwards.
        was_due = ran_ahead.has_run(context, keys.pack_id(row.job), scheduled_ms) or (
            bool(cause or context.rewind.phase) and due_ms <= context.rewind.from_ms
        )
        if context.now_ms < due_ms and not was_due:
            what = (
                ""
                if due_ms == scheduled_ms
                else f", {due_ms - scheduled_ms} ms from {scheduled_ms} because of its jitter"
            )
            raise Violation(f"execution {execution} fired {due_ms - context.now_ms} ms early{what}")
        self.early += context.now_ms < scheduled_ms

    def changed(self, context: ApplyContext, job: int, old: bytes | None, new: bytes | None) -> None:
        """Records an update that may have changed the job's schedule or jitter."""
        if old is None or new is None:
            return
        if any(old[part] != new[part] for part in (rows.JOB_SCHEDULE, rows.JOB_SCHEDULED_FOR)):
            # The update has started the occurrence that jitter delayed, or has put it into the overlap queue.
            self._before.setdefault(job, []).append((context.now_ms, 0))
        if old[rows.JOB_PROFILE] == new[rows.JOB_PROFILE]:
            return
        catalog = context.catalog
        offsets_ms = [_offset_ms(job, catalog.profile(row[rows.JOB_PROFILE]).message) for row in (old, new)]
        if offsets_ms[0] != offsets_ms[1]:
            self._before.setdefault(job, []).append((context.now_ms, offsets_ms[0]))

    def _due_ms(self, context: ApplyContext, job: int, profile: int, scheduled_ms: int) -> int:
        """Returns the due time of an occurrence.

        For a dependent job, this is the earliest due time of its upstreams.
        """
        found = context.catalog.profile(keys.pack_small_id(profile))
        if not found.depends:
            self._offsets_ms[job] = _offset_ms(job, found.message)
            return self._due_by_jitter_ms(job, scheduled_ms)
        wait = context.writer.get(context.tables.waits, keys.pack_id(job))
        upstreams = id_columns.split_ids(Wait.unpack(wait).upstreams) if wait is not None else []
        return min([scheduled_ms, *(self._upstream_due_ms(context, one, scheduled_ms) for one in upstreams)])

    def _upstream_due_ms(self, context: ApplyContext, key: bytes, scheduled_ms: int) -> int:
        value = job_table.get(context.writer, key)
        if value is None:
            return self._due_by_jitter_ms(keys.unpack_id(key), scheduled_ms)
        return self._due_ms(context, keys.unpack_id(key), keys.unpack_small_id(value[rows.JOB_PROFILE]), scheduled_ms)

    def _due_by_jitter_ms(self, job: int, scheduled_ms: int) -> int:
        """Returns the earliest due time under the job's current jitter, or under an earlier jitter that had
        come due.
        """
        earlier = [
            scheduled_ms + offset_ms
            for at_ms, offset_ms in self._before.get(job, ())
            if scheduled_ms + offset_ms <= at_ms
        ]
        return min([scheduled_ms + self._offsets_ms.get(job, 0), *earlier])


def offset_ms(settings: job_pb2.Job, job: int) -> int:
    """Returns the offset from scheduled time to due time for the job with these settings and this id."""
    is_around = settings.jitter_mode == job_pb2.JITTER_MODE_AROUND
    return _offset_ms(job, command_pb2.Profile(jitter_ms=settings.jitter.ToMilliseconds(), jitter_around=is_around))


def late_ms(record: JobRecord, job: int) -> int:
    """Returns the largest `offset_ms` among all jitter settings that the job may have had."""
    return max(offset_ms(settings, job) for settings in (record.settings, *record.later_jitters))


def early_ms(ledger: Ledger, record: JobRecord, job_of: dict[str, int]) -> int:
    """Returns how long before a scheduled time the job may run, given its jitter or that of its upstreams."""
    if record.upstreams:
        return max(early_ms(ledger, ledger.jobs[key], job_of) for key in record.upstreams)
    job = job_of.get(record.key, record.job_id)
    return max(0, *(-offset_ms(settings, job) for settings in (record.settings, *record.later_jitters)))


def _offset_ms(job: int, profile: command_pb2.Profile) -> int:
    window_ms = profile.jitter_ms
    return job_jitter_ms(job, window_ms, window_ms if profile.jitter_around else 0)
