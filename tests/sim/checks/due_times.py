"""When executions may begin, to the millisecond: what has a jitter around its scheduled times begins before some of
them, and so may what depends on it."""

from dataclasses import dataclass, field

from raftsched.internal.v1 import command_pb2
from raftsched.model.jitter import job_jitter_ms
from raftsched.state.context import ApplyContext
from raftsched.state.rules.occurrences import ran_ahead
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs.dependency_rows import Wait
from raftsched.v1 import execution_pb2, job_pb2
from tests.sim.checks.ledger import JobRecord, Ledger
from tests.sim.world.timeline import Violation

# What is triggered gets a time that no other occurrence has.
TRIGGERED_AHEAD_MS = 100
_OF_SCHEDULE = (0, execution_pb2.EXECUTION_CAUSE_SCHEDULE)


@dataclass(slots=True)
class DueTimes:
    """Over all executions. Raises Violation."""

    # Executions that began before their scheduled times.
    early: int = 0
    # By job, since it may be gone when what depends on it begins.
    _offsets_ms: dict[int, int] = field(default_factory=dict)
    # By job: until when it had another jitter, and which; none where a change of its schedule made up for it.
    _before: dict[int, list[tuple[int, int]]] = field(default_factory=dict)

    def began(self, context: ApplyContext, execution: int, row: rows.ExecutionRow, *, is_updated: bool) -> None:
        """`is_updated`: by the command that changes its job, which fires what its jitter still delays."""
        scheduled_ms, cause = row.scheduled_for_ms, row.cause
        due_ms = self._due_ms(context, row.job, row.profile, scheduled_ms)
        if cause == execution_pb2.EXECUTION_CAUSE_TRIGGER:
            due_ms = scheduled_ms - TRIGGERED_AHEAD_MS
        elif cause == execution_pb2.EXECUTION_CAUSE_BACKFILL:
            due_ms = scheduled_ms
        elif cause not in _OF_SCHEDULE or is_updated:
            due_ms = min(due_ms, scheduled_ms)
        # A tick that was due before a rewind may leave a queue, be replayed or start its dependents afterwards.
        was_due = ran_ahead.has_run(context, keys.pack_id(row.job), scheduled_ms) or (
            bool(cause or context.rewind.phase) and due_ms <= context.rewind.from_ms
        )
        if context.now_ms < due_ms and not was_due:
            what = (
                "" if due_ms == scheduled_ms else f", {due_ms - scheduled_ms} ms from {scheduled_ms} on by its jitter"
            )
            raise Violation(f"execution {execution} fired {due_ms - context.now_ms} ms early{what}")
        self.early += context.now_ms < scheduled_ms

    def changed(self, context: ApplyContext, job: int, old: bytes | None, new: bytes | None) -> None:
        """A job's row may be another, by an update."""
        if old is None or new is None:
            return
        if any(old[part] != new[part] for part in (rows.JOB_SCHEDULE, rows.JOB_SCHEDULED_FOR)):
            # What its jitter delayed was started, or waits in the queue for what is under way.
            self._before.setdefault(job, []).append((context.now_ms, 0))
        if old[rows.JOB_PROFILE] == new[rows.JOB_PROFILE]:
            return
        catalog = context.catalog
        offsets_ms = [_offset_ms(job, catalog.profile(row[rows.JOB_PROFILE]).message) for row in (old, new)]
        if offsets_ms[0] != offsets_ms[1]:
            self._before.setdefault(job, []).append((context.now_ms, offsets_ms[0]))

    def _due_ms(self, context: ApplyContext, job: int, profile: int, scheduled_ms: int) -> int:
        """When it is due for that time; of what depends on others, when that may be at the earliest."""
        found = context.catalog.profile(keys.pack_small_id(profile))
        if not found.depends:
            self._offsets_ms[job] = _offset_ms(job, found.message)
            return self._due_by_jitter_ms(job, scheduled_ms)
        wait = context.writer.get(context.tables.waits, keys.pack_id(job))
        upstreams = id_columns.split_ids(Wait.unpack(wait).upstreams) if wait is not None else []
        return min([scheduled_ms, *(self._upstream_due_ms(context, one, scheduled_ms) for one in upstreams)])

    def _upstream_due_ms(self, context: ApplyContext, key: bytes, scheduled_ms: int) -> int:
        value = context.writer.get(context.tables.jobs, key)
        if value is None:
            return self._due_by_jitter_ms(keys.unpack_id(key), scheduled_ms)
        return self._due_ms(context, keys.unpack_id(key), keys.unpack_small_id(value[rows.JOB_PROFILE]), scheduled_ms)

    def _due_by_jitter_ms(self, job: int, scheduled_ms: int) -> int:
        """By what it has now, or had when that time came."""
        earlier = [
            scheduled_ms + offset_ms
            for at_ms, offset_ms in self._before.get(job, ())
            if scheduled_ms + offset_ms <= at_ms
        ]
        return min([scheduled_ms + self._offsets_ms.get(job, 0), *earlier])


def offset_ms(settings: job_pb2.Job, job: int) -> int:
    """From the scheduled times of a job with these settings, whose id is `job`, to when it is due."""
    is_around = settings.jitter_mode == job_pb2.JITTER_MODE_AROUND
    return _offset_ms(job, command_pb2.Profile(jitter_ms=settings.jitter.ToMilliseconds(), jitter_around=is_around))


def late_ms(record: JobRecord, job: int) -> int:
    """As offset_ms, with the jitter of all it may have had that makes it due last."""
    return max(offset_ms(settings, job) for settings in (record.settings, *record.later_jitters))


def early_ms(ledger: Ledger, record: JobRecord, job_of: dict[str, int]) -> int:
    """How long before its scheduled times a job may run: as its jitter says, or that of what it depends on."""
    if record.upstreams:
        return max(early_ms(ledger, ledger.jobs[key], job_of) for key in record.upstreams)
    job = job_of.get(record.key, record.job_id)
    return max(0, *(-offset_ms(settings, job) for settings in (record.settings, *record.later_jitters)))


def _offset_ms(job: int, profile: command_pb2.Profile) -> int:
    window_ms = profile.jitter_ms
    return job_jitter_ms(job, window_ms, window_ms if profile.jitter_around else 0)
