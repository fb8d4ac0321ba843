"""Compares a job in an Apply request with the stored job of the same name, and builds the update that makes them equal.

Times need special care. A stored job has only absolute times, so it does not show that the request said "in 10
minutes", or when its interval was asked to start. The name's declaration, the record that apply keeps for each name,
stores the times as they were requested (`AskedTimes`). Applying the same request again therefore does not move the job.
"""

from collections.abc import Iterable
from dataclasses import replace
from functools import cached_property
from itertools import islice
from typing import cast

from raftsched.api.apply import differences
from raftsched.api.apply.plans import PlanContext
from raftsched.api.jobs.convert import CommandBuilder, refuse_output_fields
from raftsched.api.jobs.messages import comparable_message, job_message, timestamp
from raftsched.api.jobs.old_runs import check_payload_change
from raftsched.api.jobs.update import update_command
from raftsched.common.schedule_owners import is_named_schedule
from raftsched.inputs import delays, validate
from raftsched.inputs.default_retry import ticks_often
from raftsched.inputs.job_keys import refuse_key
from raftsched.inputs.settings import job_settings, profile_bytes
from raftsched.inputs.timing import interval_ms, schedule_of_cron
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.model.job_settings import SETTINGS
from raftsched.model.recurrence import identity_of
from raftsched.model.transitions import TERMINAL
from raftsched.state.commands.update import check_payloads_kept
from raftsched.state.queries.jobs import JobRecord, get_whole_job
from raftsched.state.queries.search.executions import chain
from raftsched.store import rows
from raftsched.store.environment import level_of
from raftsched.v1 import apply_pb2, job_pb2

_MASK = sorted(
    {one.name.partition(".")[0] for one in SETTINGS} - {"namespace", "dependencies", "key"} | {"payload", "labels"}
)


def recurs(job: job_pb2.Job) -> bool:
    return job.WhichOneof("schedule") in ("cron", "interval")


def asked_times(job: job_pb2.Job) -> command_pb2.AskedTimes:
    """Returns the job's run, start and end times as requested: "+MS" for a delay, and "MS" for an absolute time.

    Raises InvalidField.
    """
    asked = command_pb2.AskedTimes()
    for part, field in (("run", "delay"), ("start", "start_delay"), ("end", "end_delay")):
        if job.HasField(field):
            setattr(asked, part, f"+{delays.delay_ms(job, field)}")
    if job.HasField("run_at"):
        asked.run = str(validate.timestamp_ms(job.run_at, "run_at"))
    if job.interval.HasField("start"):
        asked.start += str(validate.timestamp_ms(job.interval.start, "interval.start"))
        if job.interval.HasField("end") and job.interval.end.ToMilliseconds() <= job.interval.start.ToMilliseconds():
            raise InvalidField("not later than the start", field="interval.end")
    return asked


def with_stored_bounds(
    job: job_pb2.Job, stored: JobRecord, before: command_pb2.AskedTimes | None, now_ms: int
) -> job_pb2.Job:
    """Returns a copy of the job with absolute times. A start or end delay that is as `before` gives the stored time."""
    asked, timed = asked_times(job), delays.with_times(job, now_ms)
    before = asked if before is None else before
    if stored.schedule is not None and recurs(job):
        series = timed.cron if job.HasField("cron") else timed.interval
        if job.HasField("end_delay") and asked.end == before.end and stored.schedule.end_ms:
            series.end.FromMilliseconds(stored.schedule.end_ms)
        if job.HasField("start_delay") and asked.start == before.start:
            series.ClearField("start")
            if stored.schedule.start_ms:
                series.start.FromMilliseconds(stored.schedule.start_ms)
            elif stored.schedule.every_ms and not stored.row.last_execution and stored.row.scheduled_for_ms > now_ms:
                series.start.FromMilliseconds(stored.row.scheduled_for_ms)
    return timed


def asks_for_another_run(
    job: job_pb2.Job, stored: JobRecord | None, before: command_pb2.AskedTimes | None, now_ms: int
) -> bool:
    """Whether the request asks for a one-off job that has already fired to run again.

    It does if the requested job is recurring, or has a future `run_at` that differs from both the previous request's
    and the stored job's. `before` has the previous request's times. `stored` is None if retention has removed the fired
    job.
    """
    run_ms = job.run_at.ToMilliseconds()
    is_known = before == asked_times(job) or (stored is not None and stored.row.scheduled_for_ms == run_ms)
    return recurs(job) or (run_ms > now_ms and not is_known)


def missed_ticks(stored: Iterable[JobRecord], now_ms: int) -> list[apply_pb2.FieldDifference]:
    """Returns the warning to show if a schedule change would drop ticks that the paused jobs in `stored` have missed.

    Without the change, those jobs would catch up on the ticks when they are resumed. Returns [] if no such tick exists.
    """
    missed_ms = [
        job.row.scheduled_for_ms
        for job in stored
        if job.schedule and job.paused_ms and job.profile.catch_up != job_pb2.CATCH_UP_POLICY_NONE
    ]
    if not missed_ms or min(missed_ms) > now_ms:
        return []
    return [differences.difference("missed_ticks", f"since {timestamp(min(missed_ms)).ToJsonString()}", "skipped")]


class Comparison:
    """The comparison of one requested job with its stored job. The constructor raises InvalidField for a bad request.

    `before` has the times of the previous request for this name, or is None if there was no such request. The attribute
    `job` is the requested job with its delays resolved to absolute times. A delay that is the same as in the previous
    request resolves to the stored time, so that it does not move.
    """

    def __init__(
        self, record: JobRecord, job: job_pb2.Job, before: command_pb2.AskedTimes | None, ctx: PlanContext
    ) -> None:
        stored, now_ms = get_whole_job(ctx.view, record.id), ctx.now_ms
        assert stored is not None
        refuse_output_fields(job)
        refuse_key(job)
        self._stored, self._now_ms, self._level = stored, now_ms, ctx.compared_level or level_of(ctx.view)
        asked = asked_times(job)
        before = asked if before is None else before
        self.job = with_stored_bounds(job, stored, before, now_ms)
        self._schedule = self._wanted_schedule()
        # Whether the one-off's run time or the interval's phase (the offset of its ticks) changes.
        self._moves = False
        if self.job.HasField("run_at"):
            self._moves = self._moves_run(is_delay=job.HasField("delay"), is_as_before=asked.run == before.run)
        elif self._schedule and stored.schedule and 0 < self._schedule.every_ms == stored.schedule.every_ms:
            self._moves = self._moves_interval(is_as_before=asked.start == before.start)
        self.changes_schedule = (
            self._moves or self._schedule != (stored.schedule and identity_of(stored.schedule)) or self._restarts(ctx)
        )

    @cached_property
    def differences(self) -> list[apply_pb2.FieldDifference]:
        """The fields that differ, apart from the name and the dependencies."""
        stored, job = self._stored, self.job
        depends = job.WhichOneof("schedule") in (None, "dependencies")
        rule = stored.profile.dependency_rule or job_pb2.DEPENDENCY_RULE_ALL_SUCCESS if depends else 0
        settings = job_settings(job, recurring=recurs(job), dependency_rule=rule)
        serialized, labels = profile_bytes(settings, self._level, ticks_often(job)), dict(job.labels)
        profile = command_pb2.Profile.FromString(serialized)
        is_same = (profile, job.payload, labels) == (stored.profile, stored.payload, stored.row.labels)
        if is_same and not self.changes_schedule:
            return []
        row = replace(stored.row, labels=labels)
        schedule = self._schedule if self.changes_schedule else stored.schedule
        changed = replace(stored, row=row, serialized_profile=serialized, schedule=schedule, payload=job.payload)
        changed.wait = stored.wait if depends else None
        old, new = comparable_message(stored), comparable_message(changed)
        if job.HasField("run_at"):
            new.run_at.CopyFrom(job.run_at)
        elif depends and stored.schedule is not None:
            # `new`, the job as it would be after the update, was built with the requested schedule, and a dependent job
            # has none. If the stored job is recurring, `new` therefore looks like a one-off that runs at the stored
            # job's next tick. Remove that run time, and restore the overlap policy.
            new.ClearField("run_at")
            new.overlap = cast("job_pb2.OverlapPolicy", profile.overlap)
        elif self._moves:
            old.interval.start.FromMilliseconds(stored.row.scheduled_for_ms)
            new.interval.start.CopyFrom(job.interval.start)
        found = differences.of_messages(old, new)
        # The payloads can differ although their texts are equal: an invalid UTF-8 byte is displayed as its escape
        # sequence.
        if not found and job.payload != stored.payload:
            return [differences.difference("payload", stored.payload.hex(), job.payload.hex())]
        return found

    def ends_schedule(self, ctx: PlanContext) -> bool:
        """Whether the job gets a new schedule that has no tick left before its end time.

        UpdateJob rejects such a schedule, so the planner replaces the job by a new one instead.
        """
        if not (self.changes_schedule and self._schedule and self._schedule.end_ms):
            return False
        builder = CommandBuilder(self._now_ms, ctx.find_calendar, may_have_ended=True, checks_weekdays=False)
        # Only the schedule counts here, and an update accepts a stored payload that a new job may not have.
        job = job_pb2.Job()
        job.CopyFrom(self.job)
        job.ClearField("payload")
        builder.add(job)
        return builder.finish("", "").create_jobs.schedules[0].has_ended

    def update(self, ctx: PlanContext) -> command_pb2.UpdateJob:
        """Returns the command that updates the stored job to match the request.

        Raises JobStateForbids, and InvalidField with field paths relative to the job.
        """
        request = job_pb2.UpdateJobRequest(job=self.job)
        request.update_mask.paths.extend(_MASK)
        if self.changes_schedule:
            request.update_mask.paths.append(self.job.WhichOneof("schedule") or "")
        stored = job_message(self._stored)
        try:
            update = update_command(stored, request, self._now_ms, ctx.find_calendar, level=self._level)
        except InvalidField as error:
            error.field = error.field.removeprefix("job.")
            raise
        if update and update.changes_payload and self._stored.profile.overlap == job_pb2.OVERLAP_POLICY_ALLOW:
            # Unfinished executions keep the old payload, so each needs a copy, and an update that needs too many copies
            # is rejected. The state machine checks this too, but by then other resources of the request would already
            # have changed.
            check_payloads_kept(stored.id, self._count_payload_users(ctx), self._stored.row.payload_bytes)
        if update and update.changes_payload:
            check_payload_change(ctx.view, self._stored)
        return update or command_pb2.UpdateJob(job=stored.id, etag=stored.etag)

    def _count_payload_users(self, ctx: PlanContext) -> int:
        """Counts the job's unfinished executions that use the job's payload rather than a payload of their own."""
        links = islice(chain(ctx.view, self._stored.id, self._stored.row.last_execution), limits.HISTORY_SEARCH_MAX)
        return sum(
            row[rows.EXECUTION_STATUS] not in TERMINAL and not row[rows.EXECUTION_CAUSE] & rows.OWN_PAYLOAD
            for _, row, _ in links
            if row is not None
        )

    def _wanted_schedule(self) -> command_pb2.Schedule | None:
        job = self.job
        if job.HasField("cron"):
            schedule = schedule_of_cron(job, job.namespace, self._now_ms)
            if schedule.every_ms:
                job.interval.every.FromMilliseconds(schedule.every_ms)
            return schedule
        if not job.HasField("interval"):
            return None
        return command_pb2.Schedule(
            every_ms=interval_ms(job.interval),
            end_ms=validate.timestamp_ms(job.interval.end, "interval.end"),
        )

    def _restarts(self, ctx: PlanContext) -> bool:
        """Whether the request raises or removes the `max_runs` of a named schedule that has completed.

        Any other job stays completed then, until an update gives it a schedule. A task has no such update.
        """
        limit = self._stored.profile.max_runs
        allows_more = bool(limit) and not 0 < self.job.max_runs <= limit
        is_completed = self._stored.row.state == rows.JOB_COMPLETED
        return allows_more and is_completed and is_named_schedule(self.job.name, ctx.owner)

    def _moves_run(self, *, is_delay: bool, is_as_before: bool) -> bool:
        """Whether the one-off's run time changes. If not, sets the requested time to the stored time.

        `is_as_before` says that the previous request asked for the same time or delay.
        """
        stored, now_ms = self._stored, self._now_ms
        if stored.schedule is not None or stored.wait is not None:
            return True
        run_ms, stored_ms = self.job.run_at.ToMilliseconds(), stored.row.scheduled_for_ms
        # A time in the past means "now", so it is relative to the request, like a delay.
        is_relative = is_delay or run_ms <= now_ms
        if run_ms == stored_ms or (is_relative and is_as_before) or max(run_ms, stored_ms) <= now_ms:
            self.job.run_at.FromMilliseconds(stored_ms)
            return False
        return True

    def _moves_interval(self, *, is_as_before: bool) -> bool:
        """Whether the ticks of an interval move, given that its length is unchanged.

        If the requested job has no start, this sets it to the stored next tick, so that an update of other fields does
        not shift the ticks. The exception is a job that is still waiting for a later start, which the request has now
        dropped: its first tick comes one interval from now. `is_as_before` says that the previous request asked for the
        same start.
        """
        interval, row = self.job.interval, self._stored.row
        every_ms, tick_ms = interval.every.ToMilliseconds(), row.scheduled_for_ms
        # If the next tick is more than one interval away, the job is still waiting for a start that an earlier request
        # gave. The jitter is added because a job can fire up to that long before its tick, and its next tick is then
        # further away too.
        begins_later = not is_as_before and tick_ms > self._now_ms + every_ms + self._stored.profile.jitter_ms
        if not interval.HasField("start"):
            interval.start.FromMilliseconds(self._now_ms + every_ms if begins_later else tick_ms)
            return begins_later
        if row.state in (rows.JOB_COMPLETED, rows.JOB_AWAITING_TICKS):
            return not is_as_before
        start_ms = interval.start.ToMilliseconds()
        return bool((tick_ms - start_ms) % every_ms) or start_ms > tick_ms or (begins_later and start_ms != tick_ms)
