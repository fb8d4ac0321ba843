"""The calls by which simulated clients change limits, calendars and jobs, start backfills and delete jobs."""

import asyncio
import random
from collections.abc import Iterable

from google.protobuf.field_mask_pb2 import FieldMask

from raftsched.model.errors import (
    BackfillNotFound,
    CalendarChanged,
    CalendarInUse,
    CalendarNotFound,
    EtagMismatch,
    InvalidField,
    JobNotFound,
    JobStateForbids,
    NameTaken,
)
from raftsched.v1 import backfill_pb2, calendar_pb2, job_pb2, limit_pb2
from tests.sim.actors.bulk_calls import BulkCalls
from tests.sim.actors.handlers import HANDLERS
from tests.sim.actors.specs import Spec
from tests.sim.checks.calendars import Content
from tests.sim.checks.due_times import offset_ms
from tests.sim.checks.ledger import JobRecord
from tests.sim.world.timeline import Violation

# How far back a backfill reaches.
BACKFILL_MS = 120_000
BACKFILL_EVERY_MS = 1_000
# The longest time that a client waits for a job with negative jitter to run before its scheduled time.
LONGEST_WAIT_MS = 5_000
# `_POLICIES` pairs each overlap policy of a recurring job with the catch-up policies that it allows.
_LATEST, _ALL, _NONE = (
    job_pb2.CATCH_UP_POLICY_LATEST,
    job_pb2.CATCH_UP_POLICY_ALL,
    job_pb2.CATCH_UP_POLICY_NONE,
)
_POLICIES = (
    (job_pb2.OVERLAP_POLICY_SKIP, (_LATEST, _LATEST, _ALL, _NONE)),
    (job_pb2.OVERLAP_POLICY_SKIP, (_LATEST, _LATEST, _ALL, _NONE)),
    (job_pb2.OVERLAP_POLICY_ALLOW, (_LATEST, _ALL, _NONE)),
    (job_pb2.OVERLAP_POLICY_QUEUE, (_LATEST, _ALL)),
    (job_pb2.OVERLAP_POLICY_REPLACE, (_LATEST, _NONE)),
)
# The overlap policies that accept an `overlap_limit`.
_BOUNDED = (job_pb2.OVERLAP_POLICY_QUEUE, job_pb2.OVERLAP_POLICY_ALLOW)
_POLICY_FIELDS = ("overlap", "overlap_limit", "catch_up", "catch_up_limit", "catch_up_interval", "catch_up_window")


class ChangeCalls(BulkCalls):
    """The mixin of SimClient that changes limits, calendars and jobs."""

    async def _put_limit(self) -> None:
        """Puts or deletes a random limit.

        Limits are high enough for all work to finish in time after the faults end.
        """
        rng = self._rng
        scope, name = rng.choice(
            (
                (limit_pb2.LIMIT_SCOPE_TENANT, rng.choice(("a", "b", "*", "*"))),
                (limit_pb2.LIMIT_SCOPE_HANDLER, rng.choice(HANDLERS)),
                (limit_pb2.LIMIT_SCOPE_QUEUE, "default"),
            )
        )
        if rng.random() < 0.4:
            method, request = (
                "delete_limit",
                self._with_request_id(limit_pb2.DeleteLimitRequest(scope=scope, name=name)),
            )
        else:
            limit = limit_pb2.Limit(scope=scope, name=name)
            if rng.random() < 0.6:
                limit.concurrency = rng.randint(3, 8)
            if not limit.concurrency or rng.random() < 0.5:
                limit.rate_per_s, limit.burst = rng.choice((10, 30)), rng.randint(1, 10)
            if scope == limit_pb2.LIMIT_SCOPE_TENANT:
                limit.weight = rng.randint(1, 5)
            limit.circuit_breaker = limit.concurrency % 2 == 1 and name != "*"
            if scope == limit_pb2.LIMIT_SCOPE_HANDLER and limit.concurrency == 4:
                limit.ignore_streaks = True
            method, request = "put_limit", self._with_request_id(limit_pb2.PutLimitRequest(limit=limit))
        response = await self._call(method, request)
        self._record_confirmation(response.index, "limits")
        self._remember_for_duplicate(method, request)

    async def _change_circuits(self) -> None:
        """Closes circuits, or gives a handler a circuit breaker, or lets it ignore streaks."""
        rng = self._rng
        if option := rng.choice(("", "", "circuit_breaker", "circuit_breaker", "ignore_streaks")):
            name = rng.choice(("*", "broken", "flaky"))
            limit = limit_pb2.Limit(scope=limit_pb2.LIMIT_SCOPE_HANDLER, name=name, **{option: True})
            method, request = "put_limit", self._with_request_id(limit_pb2.PutLimitRequest(limit=limit))
        else:
            subject = rng.choice(({"handler": rng.choice(HANDLERS)}, {"queue": "default"}, {"tenant": "a"}))
            method, request = "close_circuits", self._with_request_id(limit_pb2.CloseCircuitsRequest(**subject))
        response = await self._call(method, request)
        self._record_confirmation(response.index, option or "closed circuits")
        self._remember_for_duplicate(method, request)

    async def _put_calendar(self, name: str) -> None:
        """Creates or replaces the calendar with new random content."""
        content = Content.drawn(self._rng, self._cluster_ms())
        request = self._with_request_id(calendar_pb2.PutCalendarRequest(calendar=content.message(name)))
        try:
            response = await self._call("put_calendar", request)
        except CalendarChanged:
            # Other clients changed the calendar concurrently, several times in a row.
            self._ledger.count("calendars refused")
        else:
            self._record_confirmation(response.index, "calendars")
            self._remember_for_duplicate("put_calendar", request)
            self._ledger.calendars.add(name)

    async def _put_calendars(self, specs: Iterable[Spec]) -> None:
        """Creates the missing calendars of these schedules, and occasionally replaces an existing calendar."""
        for name in sorted({name for spec in specs for name in spec.calendar_names}):
            if name not in self._ledger.calendars or self._rng.random() < 0.1:
                await self._put_calendar(name)

    async def _change_calendar(self) -> None:
        """Replaces the dates and windows of a random calendar, which schedules may be using."""
        if self._ledger.calendars:
            await self._put_calendar(self._rng.choice(sorted(self._ledger.calendars)))

    async def _delete_calendar(self) -> None:
        """Tries to delete a calendar. The cluster must refuse while a schedule uses it, which StateView checks."""
        if not self._ledger.calendars:
            return
        name = self._rng.choice(sorted(self._ledger.calendars))
        request = self._with_request_id(calendar_pb2.DeleteCalendarRequest(name=name))
        try:
            response = await self._call("delete_calendar", request)
        except (CalendarNotFound, CalendarInUse, CalendarChanged) as error:
            self._ledger.count(f"calendar deletes refused {type(error).__name__}")
        else:
            self._ledger.calendars.discard(name)
            self._record_confirmation(response.index, "calendar deletes")
            self._remember_for_duplicate("delete_calendar", request)

    async def _update(self) -> None:
        """Updates a job's priority, payload, jitter, policies or schedule. The schedule may equal the current one."""
        record = self._pick_job()
        if record is None:
            return
        job = job_pb2.Job(id=record.job_id)
        specs = len(record.later_specs)
        paths = self._draw_update(record, job)
        spec = record.later_specs[-1] if len(record.later_specs) > specs else None
        await self._put_calendars([spec] if spec is not None else [])
        if spec is not None and spec.every_ms:
            await self._wait_until_due(record, spec.start_ms)
        request = self._with_request_id(job_pb2.UpdateJobRequest(job=job, update_mask=FieldMask(paths=paths)))
        try:
            response = await self._call("update", request)
        except (JobStateForbids, EtagMismatch, InvalidField, NameTaken) as error:
            if isinstance(error, InvalidField):
                check_became_invalid(error)
            if isinstance(error, NameTaken) and not record.name:
                raise Violation(f"{record.key} got NameTaken, but has no name") from error
            self._ledger.count(f"updates refused {type(error).__name__}")
        except JobNotFound:
            self._check_deleted(record)
        else:
            self._record_confirmation(response.index, f"updates of {paths[0]}")
            self._remember_for_duplicate("update", request, record)
            eras = self._ledger.history.eras.get(record.job_id, [])
            known = [record.spec, *(era.spec for era in eras)]
            if spec is not None and not any(one is not None and spec.has_times_of(one) for one in known):
                raise Violation(f"job {record.job_id} was given the schedule {spec}, and never had it")

    async def _update_payloads(self) -> None:
        """Updates the payloads of the newest jobs, which often have unfinished executions. Runs only if favoured."""
        for record in [one for one in self._ledger.jobs.values() if one.job_id][-4:]:
            self._requests += 1
            job = job_pb2.Job(id=record.job_id, payload=f"{record.key}/{self.number}-u{self._requests}".encode())
            request = job_pb2.UpdateJobRequest(job=job, update_mask=FieldMask(paths=["payload"]))
            try:
                await self._call("update", self._with_request_id(request))
            except JobStateForbids:
                self._ledger.count("updates refused JobStateForbids")
            except JobNotFound:
                self._check_deleted(record)

    async def _wait_until_due(self, record: JobRecord, tick_ms: int) -> None:
        """If negative jitter makes the job due shortly before `tick_ms`, sleeps until between due time and tick."""
        early_ms = -min(0, self._offset_ms(record))
        wait_ms = tick_ms - self._rng.randint(0, early_ms) - self._cluster_ms()
        if early_ms and 0 < wait_ms < LONGEST_WAIT_MS:
            await asyncio.sleep(wait_ms / 1000)

    def _offset_ms(self, record: JobRecord) -> int:
        return offset_ms((record.settings, *record.later_jitters)[-1], record.job_id)

    def _draw_update(self, record: JobRecord, job: job_pb2.Job) -> list[str]:
        """Fills `job` with a random change, and returns the names of the changed fields."""
        rng = self._rng
        kind = rng.random()
        # Jobs with `max_runs` keep their schedule, because a new schedule would restart a completed job.
        is_early = record.is_recurring and self._offset_ms(record) < 0
        can_change = record.is_recurring and not record.settings.max_runs and not record.is_node
        if can_change and kind < (0.55 if is_early else 0.35):
            now_ms, spec = self._cluster_ms(), (record.spec, *record.later_specs)[-1]
            if spec is not None and spec.every_ms and (is_early or rng.random() < 0.4):
                spec = spec.drawn_with_same_next_tick(rng, now_ms)
            elif rng.random() < 0.3:
                return [set_schedule(record, job)]
            else:
                spec = Spec.drawn(rng, now_ms)
            record.later_specs.append(spec)
            return [spec.put_into(job)]
        if record.is_recurring and kind < 0.6:
            job.overlap, job.catch_up = draw_policies(job, rng)  # type: ignore[assignment]
            record.later_settings.append(job)
            return list(_POLICY_FIELDS)
        if record.follows_ticks and kind < 0.5:
            job.overlap = draw_overlap(job, rng)  # type: ignore[assignment]
            record.later_settings.append(job)
            return ["overlap", "overlap_limit"]
        if kind < 0.68 and not record.upstreams:
            draw_jitter(job, rng, often=record.is_recurring)
            record.later_jitters.append(job)
            return ["jitter", "jitter_mode"]
        if kind < 0.85:
            self._requests += 1
            job.payload = f"{record.key}/{self.number}-u{self._requests}".encode()
            return ["payload"]
        job.priority = rng.randrange(10)
        return ["priority"]

    async def _reschedule(self) -> None:
        records = [one for one in self._ledger.jobs.values() if one.job_id and not one.is_recurring]
        if not records:
            return
        record = self._rng.choice(records[-10:])
        due_ms = self._cluster_ms() + self._rng.randint(0, 20_000)
        record.earliest_ms = min(record.earliest_ms or record.due_ms, due_ms)
        request = self._with_request_id(job_pb2.RescheduleJobRequest(id=record.job_id))
        request.run_at.FromMilliseconds(due_ms)
        try:
            response = await self._call("reschedule", request)
        except JobStateForbids:
            self._ledger.count("reschedules refused")
        except JobNotFound:
            self._check_deleted(record)
        else:
            self._record_confirmation(response.index, "reschedules")
            self._remember_for_duplicate("reschedule", request, record)

    async def _backfill(self) -> None:
        """Backfills a random range of the last few minutes for a recurring job."""
        records = [one for one in self._ledger.jobs.values() if one.job_id and one.is_recurring and not one.is_node]
        if not records:
            return
        record = self._rng.choice(records)
        end_ms = self._cluster_ms() - self._rng.randint(1_000, 30_000)
        start_ms = end_ms - self._rng.randint(10_000, BACKFILL_MS)
        self._requests += 1
        request = backfill_pb2.CreateBackfillRequest(request_id=f"{self.number}-b{self._requests}")
        request.backfill.job_id = record.job_id
        request.backfill.start.FromMilliseconds(start_ms)
        request.backfill.end.FromMilliseconds(end_ms)
        request.backfill.interval.FromMilliseconds(BACKFILL_EVERY_MS)
        record.backfills.append((start_ms, end_ms))
        try:
            response = await self._call("backfill", request)
        except (JobStateForbids, InvalidField, EtagMismatch) as error:
            self._ledger.count(f"backfills refused {type(error).__name__}")
        except JobNotFound:
            self._check_deleted(record)
        else:
            self._record_confirmation(response.index, "backfills")
            self._remember_for_duplicate("backfill", request, record, response.backfill.id)

    async def _cancel_backfill(self) -> None:
        """Cancels a recently created backfill. Most of these have already finished."""
        begun = [one for one in self._recent_requests if one.method == "backfill"]
        if not begun:
            return
        one = self._rng.choice(begun)
        assert one.record is not None
        request = self._with_request_id(backfill_pb2.CancelBackfillRequest(id=one.started))
        try:
            response = await self._call("cancel_backfill", request)
        except BackfillNotFound:
            self._check_deleted(one.record)
        else:
            self._record_confirmation(response.index, "backfill cancels")
            self._remember_for_duplicate("cancel_backfill", request, one.record)

    async def _delete(self) -> None:
        """Deletes a job. Workflow steps are spared, because the final check of a step needs its upstreams."""
        record = self._pick_job()
        if record is None or record.is_node or self._rng.random() < 0.5:
            return
        record.is_delete_asked = True
        request = self._with_request_id(job_pb2.DeleteJobRequest(id=record.job_id))
        try:
            response = await self._call("delete", request)
        except JobStateForbids:
            self._ledger.count("deletes refused")
        except JobNotFound:
            self._check_deleted(record)
        else:
            record.is_deleted = True
            self._record_confirmation(response.index, "deletes")
            self._remember_for_duplicate("delete", request, record)


def check_became_invalid(error: InvalidField) -> None:
    """Raises Violation unless the request became invalid in flight: a calendar was deleted, or the schedule ended.

    All other requests of simulated clients are valid.
    """
    if "calendars[" not in error.field and not error.field.endswith("end"):
        raise Violation(f"refused as not valid: {error.field} {error}") from error


def set_schedule(record: JobRecord, job: job_pb2.Job) -> str:
    """Copies the record's schedule into `job`, and returns the name of the field that it set."""
    if record.spec is not None:
        return record.spec.put_into(job)
    job.run_at.FromMilliseconds(record.due_ms)
    return "run_at"


def draw_dependent_settings(record: JobRecord, rng: random.Random) -> None:
    """Gives some recurring dependent jobs an overlap policy, and some of those a `pause_after_failures`."""
    if record.follows_ticks and rng.random() < 0.5:
        record.overlap = draw_overlap(record.settings, rng)
        if rng.random() < 0.3:
            record.settings.pause_after_failures = rng.randint(1, 3)


def draw_overlap(settings: job_pb2.Job, rng: random.Random) -> int:
    """Returns a random overlap policy for a recurring dependent job, and may set `overlap_limit` in `settings`."""
    overlap = rng.choice(_POLICIES)[0]
    if overlap in _BOUNDED and rng.random() < 0.5:
        settings.overlap_limit = rng.randint(1, 4)
    return overlap


def draw_policies(settings: job_pb2.Job, rng: random.Random) -> tuple[int, int]:
    """Returns a random compatible pair of overlap and catch-up policies, and may set their limits in `settings`."""
    overlap, catch_ups = rng.choice(_POLICIES)
    catch_up = rng.choice(catch_ups)
    if overlap in _BOUNDED and rng.random() < 0.5:
        settings.overlap_limit = rng.randint(1, 4)
    if catch_up == job_pb2.CATCH_UP_POLICY_ALL:
        if rng.random() < 0.3:
            settings.catch_up_limit = rng.randint(1, 4)
        if rng.random() < 0.3:
            settings.catch_up_interval.FromMilliseconds(rng.choice((1_000, 3_000)))
    if rng.random() < 0.1:
        settings.catch_up_window.FromMilliseconds(30_000)
    return overlap, catch_up


def draw_jitter(settings: job_pb2.Job, rng: random.Random, *, often: bool) -> None:
    """May give `settings` a jitter around the scheduled time. With `often`, it may also choose a pure delay."""
    if rng.random() < (0.35 if often else 0.15):
        # The jitter is shorter than half the time between two ticks.
        settings.jitter.FromMilliseconds(rng.choice((300, 500)))
        settings.jitter_mode = job_pb2.JITTER_MODE_AROUND
    elif often and rng.random() < 0.15:
        # The jitter is shorter than any start deadline.
        settings.jitter.FromMilliseconds(rng.choice((500, 4_000)))
