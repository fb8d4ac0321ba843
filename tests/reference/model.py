"""The reference model of jobs and executions, written from the manual.

`deployments.py`, `trees.py`, `job_keys.py`, `deferral.py` and `long_flows.py` extend it.

Each method specifies the effect of one call. A method returns False if the call must be refused.
"""

import math
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable
from dataclasses import replace
from itertools import pairwise
from typing import NamedTuple

from raftsched.client import JobSpec
from tests.reference.jobs import ENDS, MINUTE_MS, ONCE, Backfill, Execution, Job, has_schedule, ms

MISSED_AFTER_MS = 1_000
# The delay of the retry that a worker sends as another job.
HANDOVER_MS = 20_000
# A pseudo outcome. Successes that are reported together count as finished only after downstreams have received them
# all.
_FINISHED = "finished"
# A pseudo outcome. Resumed jobs evaluate their rules in the order of the resumes, which matters to an overlap policy
# that counts a predecessor.
_RESUMED = "resumed"
# A missed start deadline, which is a failure for an error step, and a skip for other jobs.
_MISSED = "missed"


class Notification(NamedTuple):
    """An outcome that downstreams have not received yet."""

    job: Job
    time_ms: int
    # None retracts a failure.
    end: str | None
    # Whether the outcome may create an occurrence of a downstream.
    may_begin: bool
    # The number of the execution that has ended, or 0 for an outcome without an execution.
    number: int = 0
    # The outcome is that of a predecessor of `job`.
    is_forwarded: bool = False


def evaluate_rule(rule: str, ends: list[str | None]) -> str | None:
    """Returns "started" or "unmet", or None while the rule is undecided. `ends` has the outcome of each upstream."""
    have_ended = None not in ends
    is_met, is_unmet = {
        "ALL_SUCCESS": (set(ends) == {"succeeded"}, "failed" in ends or "skipped" in ends),
        "ALL_DONE": (have_ended, False),
        "ANY_SUCCESS": ("succeeded" in ends, have_ended),
        "NONE_FAILED": (have_ended and "failed" not in ends, "failed" in ends),
        "ANY_FAILED": ("failed" in ends, have_ended),
    }[rule]
    return "started" if is_met else "unmet" if is_unmet else None


class Model:
    """The expected state of all jobs and executions, with a method for each call, report and passage of time."""

    def __init__(self, now_ms: int) -> None:
        self.now_ms = now_ms
        self.jobs: dict[int, Job] = {}
        # Occurrences by namespace and outcome, as the metrics count them.
        self.counts: Counter[tuple[str, str]] = Counter()
        # The steps of the workflow that a bulk action is ending. Their rules are not evaluated until it has processed
        # all of them.
        self.spared: list[Job] = []
        self._notifications: deque[Notification] = deque()
        # Pairs of a new downstream and a notification that predates its creation, which it must not receive.
        self._too_early: list[tuple[Job, Notification]] = []
        # All executions, in the order of their numbers.
        self.started: list[Execution] = []
        # By namespace: the minutes that its calendar excludes.
        self.closed: defaultdict[str, set[int]] = defaultdict(set)

    def present(self) -> list[Job]:
        return [job for job in self.jobs.values() if not job.is_gone]

    def downstreams(self, upstream: Job) -> list[Job]:
        return [job for job in self.present() if upstream in job.upstreams]

    def steps(self, workflow: int) -> list[Job]:
        return sorted((job for job in self.jobs.values() if job.workflow == workflow), key=lambda job: job.id)

    def executions(self) -> list[Execution]:
        return [one for job in self.present() for one in job.executions if not one.is_removed]

    def running(self, *, besides: Execution | None = None) -> list[JobSpec]:
        """Returns the settings of the executions that count towards limits."""
        return [one.spec for one in self.executions() if one.state == "RUNNING" and one is not besides]

    def due(self) -> list[Job]:
        return [
            job
            for job in self.present()
            if job.state == "SCHEDULED" and not job.is_retired and (job.next_ms or 0) <= self.now_ms
        ]

    def tick_after(self, job: Job, time_ms: int) -> int | None:
        """Returns the next tick of the job's schedule, or None if it has no schedule."""
        tick_ms = (time_ms // MINUTE_MS + 1) * MINUTE_MS
        while job.spec.calendars and tick_ms in self.closed[job.spec.namespace]:
            tick_ms += MINUTE_MS
        return tick_ms if has_schedule(job.spec) else None

    # --- calls about jobs ---

    def create(self, number: int, spec: JobSpec, upstreams: Iterable[Job], workflow: int = 0, step: str = "") -> Job:
        job = self.jobs[number] = Job(number, spec, [*upstreams], workflow, step, self.now_ms, 1 if spec.key else 0)
        if has_schedule(spec):
            job.next_ms = self.tick_after(job, self.now_ms)
        elif not job.upstreams:
            job.next_ms = self.now_ms + ms(spec.delay)
        for upstream in job.upstreams:
            if upstream.is_gone:
                job.lost_results.append(upstream)
            if not upstream.recurs and (end := self._earlier_outcome(upstream, job)):
                job.outcomes.setdefault(ONCE, {})[upstream] = end
                job.outcome_numbers[ONCE, upstream] = max((one.number for one in upstream.executions), default=0)
        return job

    def _earlier_outcome(self, upstream: Job, downstream: Job) -> str | None:
        if upstream.decided.get(ONCE) == "unmet" or ONCE in upstream.failed_before_cancel:
            return "failed"
        if upstream.state == "CANCELLED" and upstream.executions:
            *replayed, last = upstream.executions
            if replayed or (last.has_missed_deadline and downstream.is_error_step and not upstream.is_gone):
                return "failed"
        return ENDS.get(upstream.state)

    def pause(self, job: Job) -> bool:
        if job.state == "PAUSED" or job.is_queue_paused:
            return True
        if job.state == "COMPLETED" and job.has_backlog:
            self.pause_queue(job)
        elif job.state in ("SCHEDULED", "BLOCKED", "UPSTREAM_FAILED", "NOT_NEEDED"):
            job.is_paused, job.paused_ms = True, self.now_ms
        else:
            return False
        for earlier in () if job.is_retired else job.predecessors:
            self.pause_queue(earlier)
        return True

    def pause_queue(self, job: Job) -> None:
        job.is_queue_paused = job.state == "COMPLETED" and job.has_backlog

    def _resume_queue(self, job: Job) -> None:
        if job.is_queue_paused:
            job.is_queue_paused = False
            self._start_queued(job)

    def resume(self, job: Job) -> bool:
        if job.is_queue_paused:
            for paused in (job,) if job.is_retired else (*job.predecessors, job):
                self._resume_queue(paused)
            return True
        if job.is_retired and not job.has_fired and not (job.workflow and job.upstreams):
            return False
        if job.state == "PAUSED":
            for earlier in () if job.is_retired else job.predecessors:
                self._resume_queue(earlier)
            job.is_paused, job.resumed_ms = False, self.now_ms
            self._start_queued(job)
            if job.upstreams:
                self._notifications.append(Notification(job, ONCE, _RESUMED, False))
        return job.state not in (*ENDS, "COMPLETED")

    def cancel(self, job: Job) -> bool:
        if not job.is_cancelled or job.unfinished:
            if job.refuses_cancel or job.is_finished:
                return False
            self.stop(job)
            job.is_cancelled = True
        return True

    def delete(self, job: Job) -> bool:
        if job.is_running:
            return False
        self.stop(job)
        job.is_gone = job.is_deleted = True
        return True

    def stop(self, job: Job) -> None:
        """Cancels a job by force. A job that has had its only run keeps the state of that run."""
        if job.is_cancelled:
            for replay in job.unfinished:
                self._end(replay, "CANCELLED")
            return
        self.cancel_backfill(job)
        # Downstreams learn of the dropped occurrences only through the cancel.
        self.drop_queued(job, notifies=False)
        for execution in job.unfinished:
            self._end(execution, "CANCELLED")
        if not job.has_fired:
            self.drop_due(job)
            job.is_cancelled = True
            job.failed_before_cancel = {key for key in job.outcomes if self._is_ruled_out(job, key)}
            if not job.recurs and not job.executions:
                end = "failed" if job.failed_before_cancel else "skipped"
                self._notifications.append(Notification(job, ONCE, end, True))
            if job.recurs:
                self._pass_held_failures(job, job)

    def _pass_held_failures(self, gone: Job, origin: Job) -> None:
        """Gives downstreams the failures that a pause has kept from a job that gets no more ticks."""
        for job in [one for one in self.downstreams(gone) if not one.is_cancelled]:
            has_ticks = any(one.recurs and not (one.is_cancelled or one.is_exhausted) for one in job.upstreams)
            if job.spec.rule in ("ALL_SUCCESS", "NONE_FAILED"):
                ticks_ms = {
                    key for one in (self.present() if has_ticks or job.is_paused else [job]) for key in one.outcomes
                }
                for key in sorted(ticks_ms - {ONCE, *gone.decided}):
                    if not job.outcomes.get(key, {}).get(gone) and self._has_held_failure(gone, key, origin):
                        job.outcomes.setdefault(key, {})[gone], job.outcome_numbers[key, gone] = "failed", 0
            if not (has_ticks or job.is_paused):
                self._pass_held_failures(job, origin)

    def _has_held_failure(self, job: Job, key: int, origin: Job | None = None) -> bool:
        """Like `_is_ruled_out`, but the pause may also be that of a transitive upstream."""
        key = key if job.recurs else ONCE
        if key in job.decided or not job.upstreams:
            return job.decided.get(key) == "unmet"
        counted = job.outcomes.get(ONCE, {}) | job.outcomes.get(key, {})
        held = [
            one
            for one in job.upstreams
            if not (counted.get(one) or one.is_gone)
            and (
                key in one.failed_before_cancel
                if one.is_cancelled and one is not origin
                else self._has_held_failure(one, key, origin)
            )
        ]
        ends = ["failed" if one in held else end for one, end in zip(job.upstreams, self.ends(job, key), strict=True)]
        has_tick = key in job.outcomes or any(one.recurs == job.recurs for one in held)
        return has_tick and "failed" in ends and evaluate_rule(job.spec.rule, ends) == "unmet"

    def _is_ruled_out(self, job: Job, key: int) -> bool:
        """Whether the job's rule is unmet, or a failure would have made it so without a pause."""
        if key in job.decided:
            return job.decided[key] == "unmet"
        ends = self.ends(job, key)
        return "failed" in ends and evaluate_rule(job.spec.rule, ends) == "unmet"

    def update(self, job: Job, spec: JobSpec) -> bool:
        if job.is_cancelled:
            return False
        # A job that is due keeps its time, unless the new one lies in the future.
        if spec.delay != job.spec.delay and (spec.delay or job.next_ms > self.now_ms):
            job.next_ms = self.now_ms + ms(spec.delay)
        for one in job.executions:
            one.is_before_change |= spec.payload != job.spec.payload
        job.spec = spec
        if not job.executions:
            job.forget_outdated_signals()
        if spec.overlap != "QUEUE":
            self.drop_queued(job)
        return True

    def trigger(self, job: Job, time_ms: int, payload: str | None = None) -> None:
        deadline_ms = self._deadline_ms(job, time_ms)
        self._offer(Execution(job, time_ms, payload or "", payload is not None, deadline_ms, is_triggered=True))

    # --- calendars and backfills ---

    def put_calendar(self, namespace: str, closed: set[int]) -> None:
        """Changes a calendar. The change must spare the past and the next minute."""
        self.closed[namespace] = closed
        for job in self.present():
            if job.spec.calendars and (job.next_ms or 0) > self.now_ms:
                job.next_ms = self.tick_after(job, self.now_ms)

    def past_ticks(self, job: Job, start_ms: int, end_ms: int) -> list[int]:
        """Returns the ticks in a range, without those that the schedule will still run."""
        ticks_ms, tick_ms = [], start_ms - 1
        while (tick_ms := self.tick_after(job, tick_ms)) < min(end_ms, job.next_ms or end_ms):
            ticks_ms.append(tick_ms)
        return ticks_ms

    def lineage(self, job: Job) -> list[Job]:
        """Returns the jobs that it has replaced, newest first. Of those that are gone, only the first job is listed."""
        found = []
        while job := next((one for one in self.jobs.values() if one.replaced_by is job), None):
            found.append(job)
        return [one for one in found if not one.is_gone or one is found[-1]]

    def is_backfilled_by_predecessor(self, job: Job, span_ms: tuple[int, int]) -> bool:
        running = [one.backfill.span_ms for one in self.lineage(job) if one.is_backfilling]
        return any(start_ms < span_ms[1] and span_ms[0] < end_ms for start_ms, end_ms in running)

    def create_backfill(self, job: Job, number: int, ticks_ms: list[int], interval_ms: int) -> None:
        ran, unknown_ms, until_ms = set(), 0, self.now_ms
        for owner in (job, *self.lineage(job)):
            ran |= {one.time_ms for one in (*owner.executions, *owner.queued)}
            # Behind a removed execution, the cluster does not know which ticks have run.
            later_ms = [*(one.fired_ms for one in owner.executions), until_ms][1:]
            removed_ms = [at for one, at in zip(owner.executions, later_ms, strict=True) if one.is_removed]
            unknown_ms, until_ms = max(unknown_ms, *removed_ms, until_ms if owner.is_gone else 0), owner.created_ms
        left = [tick_ms for tick_ms in ticks_ms if tick_ms not in ran and tick_ms > unknown_ms]
        job.backfill = Backfill(number, left, interval_ms, self.now_ms, "RUNNING" if left else "DONE")

    def cancel_backfill(self, job: Job) -> None:
        if job.is_backfilling:
            job.backfill.state = "CANCELLED"

    def advance_backfills(self) -> None:
        """Fires one tick of each backfill whose interval has passed, unless a pause or an overlap policy forbids it."""
        due = [job for job in self.present() if job.is_backfilling and job.backfill.next_ms <= self.now_ms]
        for job in sorted(due, key=lambda job: (job.backfill.next_ms, job.backfill.id)):
            backfill = job.backfill
            backfill.next_ms = self.now_ms + backfill.interval_ms
            if not self._must_backfill_wait(job):
                self._start(Execution(job, backfill.ticks_ms.pop(0), "", is_backfilled=True))
                backfill.state = "RUNNING" if backfill.ticks_ms else "DONE"

    def _must_backfill_wait(self, job: Job) -> bool:
        successors = [one for one in self.present() if job in one.predecessors and not one.is_retired]
        return job.is_queue_paused or any(
            one.state == "PAUSED" or (one.limits_overlap and (one.overlapping or one.queued))
            for one in (job, *successors)
        )

    # --- calls about executions ---

    def cancel_execution(self, execution: Execution) -> bool:
        if execution.state == "RUNNING":
            execution.is_cancel_requested = True
        elif execution.state not in ENDS:
            self._end(execution, "CANCELLED")
        return execution.state in ("RUNNING", "CANCELLED")

    def cancel_due(self, job: Job) -> list[Execution]:
        """Fires a job that is due behind a full queue, and cancels and returns the resulting executions."""
        known = len(job.executions)
        while job in self.due():
            self.fire(job)
        fired = job.executions[known:]
        for execution in reversed(fired):
            self.cancel_execution(execution)
        return fired

    def replay(self, execution: Execution, *, keep_progress: bool) -> bool:
        if execution.refuses_replay:
            return False
        execution.is_resolved = True
        fresh = Execution(execution.job, execution.time_ms, execution.payload, execution.has_own_payload)
        fresh.is_triggered = execution.is_triggered
        fresh.progress = execution.progress if keep_progress else None
        job = latest = execution.job
        while latest.successor:
            latest = latest.successor
        if job.is_cancelled and latest is not job and job not in latest.linked_predecessors:
            latest.replayed_predecessors.append(job)
        at_most_once = any(one.spec.at_most_once for one in (execution, job, latest))
        spec = replace(execution.spec, handler=latest.spec.handler, at_most_once=at_most_once)
        self._start(replace(fresh, spec=spec, may_begin=False))
        return True

    def discard(self, execution: Execution) -> bool:
        execution.is_resolved = True
        return True

    # --- workers and time ---

    def lease(self, execution: Execution) -> None:
        execution.state, execution.deadline_ms = "RUNNING", None
        execution.attempts += 1

    def report(self, executions: list[Execution], outcome: str) -> None:
        """Records a worker's report: "success", "failure", "permanent failure", "handover" or "release"."""
        # Downstreams receive the successes of one-off jobs first.
        for one in sorted(executions, key=lambda one: outcome == "success" and one.job.recurs):
            # The model's workers make no claims, so each lease of a job that starts at most once has begun.
            may_retry, may_repeat = outcome in ("failure", "release"), not one.spec.at_most_once
            one.is_released = may_repeat and (outcome == "release" or (outcome == "failure" and one.is_spared))
            one.failures += outcome != "success" and not one.is_released
            one.has_failed |= one.failures > 0
            if outcome == "success":
                self._end(one, "SUCCEEDED")
            elif one.is_cancel_requested:
                self._end(one, "CANCELLED")
            elif outcome == "handover":
                one.state, one.handed_over_until_ms = "WAITING", self.now_ms + HANDOVER_MS
            elif one.is_released or (may_retry and one.failures < one.spec.retry.max_attempts):
                one.state = "WAITING"
            else:
                self._end(one, "DEAD_LETTER")
        self._notifications += [
            Notification(one.job, one.time_ms, _FINISHED, False) for one in executions if outcome == "success"
        ]

    def end_handovers(self, may_end: Callable[[Execution], bool]) -> None:
        for one in sorted(self.executions(), key=lambda one: one.id):
            if one.state == "WAITING" and (one.handed_over_until_ms or math.inf) <= self.now_ms and may_end(one):
                self._end(one, "CANCELLED")

    def expire(self) -> None:
        """Skips the occurrences that have missed their start deadline, in the order of these deadlines."""
        while late := [
            one
            for job in self.present()
            for one in (*job.queued, *job.unfinished)
            if one.deadline_ms is not None and one.deadline_ms <= self.now_ms
        ]:
            one = min(late, key=lambda one: (one.deadline_ms, one.id))
            if one not in one.job.queued:
                one.job.skipped.add(one.time_ms)
                one.has_missed_deadline = True
                self._end(one, "CANCELLED", "skipped")
            elif one.job.spec.start_deadline:
                one.job.queued.remove(one)
                self._miss_tick(one.job, one.time_ms)
            else:
                one.deadline_ms = None

    def fire(self, job: Job) -> None:
        """Starts, queues or skips the job's oldest due occurrence that its catch-up policy keeps."""
        spec, time_ms = job.spec, job.next_ms
        if 0 < spec.max_runs <= job.fired:
            job.next_ms = None
            return
        job.next_ms = self.tick_after(job, time_ms)
        is_latest = job.next_ms is None or job.next_ms > self.now_ms
        was_paused = job.paused_ms <= time_ms <= job.resumed_ms and self.now_ms - time_ms > MISSED_AFTER_MS
        is_missed = was_paused or self.now_ms - time_ms > MINUTE_MS
        is_kept = spec.catch_up == "ALL" or (is_latest and not (spec.catch_up == "NONE" and is_missed))
        execution = Execution(job, time_ms, "", deadline_ms=self._deadline_ms(job, time_ms))
        if not has_schedule(spec):
            job.fired = 1
            self._start(execution)
            self.expire()
        elif not is_kept:
            self.skip(job, time_ms)
            if not is_latest:
                self.fire(job)
        elif (execution.deadline_ms or self.now_ms + 1) <= self.now_ms:
            self._miss_tick(job, time_ms)
        elif self._offer(execution):
            job.fired += bool(spec.max_runs)
            if 0 < spec.max_runs <= job.fired:
                job.next_ms = None

    def propagate_all(self) -> None:
        """Propagates all outcomes to downstreams, and cancels the retiring jobs that have no work left."""
        while True:
            while self._notifications:
                for job in self.present():
                    self._start_queued(job)
                self._propagate(self._notifications.popleft())
            for job in self.present():
                self._start_queued(job)
                sources = {one for one in job.upstreams if one.recurs}
                job.exhausted_upstreams |= {
                    one for one in sources if one.is_cancelled or (one.is_exhausted and not one.is_suppressed)
                }
                job.is_exhausted |= bool(sources) and sources == job.exhausted_upstreams and not job.is_suppressed
                self.evaluate(job)
            if not self._notifications and not self._cancel_finished_retirees(self.jobs.values()):
                return

    # --- occurrences ---

    def skip(self, job: Job, time_ms: int, *, notifies: bool = True) -> None:
        self.counts[job.spec.namespace, "skipped"] += 1
        job.skipped.add(time_ms)
        if notifies and (job.upstreams or not job.recurs):
            self._notifications.append(Notification(job, time_ms, "skipped", time_ms not in job.revived))

    def _miss_tick(self, job: Job, time_ms: int) -> None:
        """Skips an occurrence that has missed its start deadline before it had an execution."""
        self._notifications.append(Notification(job, time_ms, _MISSED, True))
        self.skip(job, time_ms)

    def drop_queued(self, job: Job, *, notifies: bool = True) -> None:
        while job.queued:
            self.skip(job, job.queued.pop(0).time_ms, notifies=notifies)

    def drop_due(self, job: Job) -> None:
        """Records the due times as skipped, and ends the schedule."""
        while job.next_ms is not None and job.next_ms <= self.now_ms:
            self.skip(job, job.next_ms)
            job.next_ms = self.tick_after(job, job.next_ms)
        job.next_ms = None

    def would_overlap(self, job: Job) -> bool:
        """Whether the overlap policy would skip an occurrence now."""
        if job.spec.overlap == "QUEUE":
            return len(job.queued) >= job.spec.overlap_limit
        return job.spec.overlap == "SKIP" and bool(job.overlapping)

    def _offer(self, execution: Execution) -> bool:
        """Applies the overlap policy. Returns whether the occurrence was started or queued."""
        job = execution.job
        if self.would_overlap(job):
            self.skip(job, execution.time_ms)
            return False
        is_behind_paused = job.is_paused and any(earlier.queued for earlier in job.predecessors)
        if job.spec.overlap == "QUEUE" and (job.overlapping or job.queued or is_behind_paused):
            execution.queued_ms = self.now_ms if job.upstreams else 0
            job.queued.append(execution)
            return True
        if job.spec.overlap == "REPLACE":
            for earlier in job.predecessors:
                self.drop_queued(earlier)
                earlier.is_queue_paused = False
            for older in job.overlapping:
                self._displace(older)
        self._start(execution)
        return True

    def _displace(self, older: Execution) -> None:
        self._end(older, "CANCELLED")

    def _start(self, execution: Execution) -> None:
        self.started.append(execution)
        execution.fired_ms = self.now_ms
        execution.number, execution.spec = len(self.started), execution.spec or execution.job.spec
        if not execution.has_own_payload:
            execution.payload = execution.job.spec.payload
        execution.job.executions.append(execution)
        if execution.time_ms in execution.job.order:
            execution.job.order.remove(execution.time_ms)

    def _start_queued(self, job: Job) -> None:
        job.is_queue_paused &= job.has_backlog
        while job.queued and not (job.overlapping or job.is_paused or job.is_queue_paused):
            # A queued occurrence uses its job's current settings.
            one = job.queued.pop(0)
            one.deadline_ms = self._deadline_ms(job, one.time_ms)
            if one.deadline_ms is not None and one.deadline_ms <= self.now_ms:
                self._miss_tick(job, one.time_ms)
            else:
                self._start(one)

    def _end(self, execution: Execution, state: str, counted_as: str = "") -> None:
        job, execution.state = execution.job, state
        self.counts[job.spec.namespace, counted_as or state.lower()] += 1
        may_begin = execution.may_begin and not (job.is_pruned and not job.upstreams and not execution.attempts)
        end = _MISSED if execution.has_missed_deadline else ENDS[state]
        self._notifications.append(Notification(job, execution.time_ms, end, may_begin, execution.number))
        self._start_queued(job)

    def _deadline_ms(self, job: Job, time_ms: int) -> int | None:
        return time_ms + ms(job.spec.start_deadline) if job.spec.start_deadline else None

    # --- dependencies ---

    def _propagate(self, notification: Notification) -> None:
        if notification.end == _RESUMED:
            self.evaluate(notification.job)
        elif notification.end != _FINISHED:
            for job in self.downstreams(notification.job):
                if notification.is_forwarded and job.workflow and job.workflow == notification.job.workflow:
                    continue
                # The replay of a retired job sees its upstreams as they were at its cancel.
                if job.is_cancelled and job.is_retired and any(one.is_open for one in job.executions):
                    continue
                if not any(job is late and notification is past for late, past in self._too_early):
                    self._receive(job, notification)
            if notification.job.recurs and (successor := notification.job.successor) and successor.recurs:
                self._notifications.append(notification._replace(job=successor, is_forwarded=True))

    def _receive(self, job: Job, notification: Notification) -> None:
        upstream, time_ms, end, may_begin, number, _ = notification
        if end == _MISSED:
            if not (number or job.is_error_step):
                return
            end = "failed" if job.is_error_step else "skipped"
        key = time_ms if upstream.recurs else ONCE
        if (key, end, number, job.spec.rule) == (ONCE, "skipped", 0, "NONE_FAILED"):
            end = "failed" if self._has_held_failure(upstream, ONCE) else end
        if key != ONCE and key not in job.outcomes and (not job.workflow or key <= job.inherited_until_ms):
            if self._has_predecessor_run(job, key):
                return
            if self._may_predecessor_have_run(job, key):
                if may_begin and key not in job.skipped and not job.is_cancelled:
                    self.counts[job.spec.namespace, "skipped"] += 1
                    job.skipped.add(key)
                return
        is_forgotten = key != ONCE and job.has_finished_tick(key) and not self._awaits_backfill(job, key)
        if may_begin and is_forgotten and not self._has_pending_notification(job, key):
            # Both a replaced upstream and its successor have had this tick.
            del job.outcomes[key], job.decided[key], job.absent[key]
            job.revived.discard(key)
        before = job.outcomes.get(key, {}).get(upstream)
        counted = job.outcome_numbers.get((key, upstream), 0) if before else 0
        if (counted and number <= counted) or (before, end) == ("failed", "skipped"):
            return
        if may_begin or key == ONCE or key in job.outcomes:
            job.outcomes.setdefault(key, {})[upstream], job.outcome_numbers[key, upstream] = end, number
            self.evaluate(job)

    def _has_predecessor_run(self, job: Job, time_ms: int) -> bool:
        runs = [one for old in self.lineage(job) if not old.is_gone for one in (*old.executions, *old.queued)]
        return any(one.time_ms == time_ms and not one.is_removed for one in runs)

    def _may_predecessor_have_run(self, job: Job, time_ms: int) -> bool:
        """Whether the tick lies in a part of a predecessor's history that has been removed."""
        for later, old in pairwise([job, *self.lineage(job)]):
            removed_ms = [one.time_ms for one in old.executions if one.is_removed or old.is_gone]
            if has_schedule(old.spec) and (removed_ms or old.is_gone):
                kept = [one for one in old.executions if not (one.is_removed or old.is_gone)]
                removed_ms = [one.time_ms for one in kept if not (one.is_triggered or one.is_backfilled)][:1]
                removed_ms = removed_ms or [later.created_ms]
            if time_ms <= max(removed_ms, default=0):
                return True
        return False

    def _awaits_backfill(self, job: Job, time_ms: int) -> bool:
        """Whether an error step has counted a tick that an upstream missed without an execution."""
        failed = (one for one, end in job.outcomes[time_ms].items() if end == "failed" and not one.upstreams)
        return any(not job.outcome_numbers[time_ms, one] for one in failed)

    def _has_pending_notification(self, job: Job, time_ms: int) -> bool:
        return any(notification[:2] == (job, time_ms) for notification in self._notifications)

    def ends(self, job: Job, key: int) -> list[str | None]:
        """Returns each upstream's outcome for an occurrence, or None for an upstream that may still run."""
        outcomes = job.outcomes.get(ONCE, {}) | job.outcomes.get(key, {})
        # A skip that the job has counted before a backfill began stays counted until that upstream runs the tick.
        counted = job.absent.get(key, {}) if job.is_backfilled(key) else {}
        return [
            outcomes.get(one) or ("skipped" if one in counted or self._will_not_run(one, key, job) else None)
            for one in job.upstreams
        ]

    def _will_not_run(self, job: Job, time_ms: int, downstream: Job) -> bool:
        """Whether a recurring job will have no execution for a tick, because it or its upstreams skipped it or are
        gone.
        """
        # Downstreams do not wait for the replay of a job that its retirement has cancelled.
        awaited = [one for one in (*job.unfinished, *job.queued) if not (job.is_cancelled and one.is_replay)]
        is_in_progress = any(one.time_ms == time_ms for one in awaited)
        if not job.recurs or is_in_progress or self._has_pending_notification(job, time_ms):
            return False
        if job.is_cancelled:
            # Downstreams learn of a cancel after the outcomes of the job's executions.
            has_skipped = time_ms in job.skipped and not (job.is_gone or job.upstreams)
            return has_skipped or not any(notification.job is job for notification in self._notifications)
        if not job.upstreams:
            return time_ms in job.skipped and not downstream.is_backfilled(time_ms)
        # A downstream that was created after this job finished the tick has not received the outcome. A finished
        # occurrence is forgotten, so that downstream consults this job's upstreams instead.
        if time_ms in job.decided and (
            job in downstream.exhausted_upstreams or (job.is_exhausted and not job.is_suppressed)
        ):
            return True
        is_known = time_ms in job.outcomes and not job.has_finished_tick(time_ms)
        may_be_backfilled = downstream.is_backfilled(time_ms) and not job.is_exhausted
        return not (is_known or may_be_backfilled) and all(
            self._will_not_run(one, time_ms, job) for one in job.upstreams if one.recurs
        )

    def evaluate(self, job: Job) -> None:
        for key in [*filter(job.outcomes.__contains__, job.order), *sorted(job.outcomes)]:
            self._evaluate_occurrence(job, key)

    def _evaluate_occurrence(self, job: Job, key: int) -> None:
        before, absent = job.decided.get(key), job.absent.setdefault(key, {})
        for one in job.upstreams:
            if one not in absent and one not in job.outcomes[key] and self._will_not_run(one, key, job):
                absent[one] = one.is_cancelled or one in job.exhausted_upstreams
                if key != ONCE and key in one.failed_before_cancel:
                    job.outcomes[key][one] = "failed"
        if job.is_cancelled or before == "started" or job.recurs == (key == ONCE):
            return
        now = evaluate_rule(job.spec.rule, self.ends(job, key))
        if now == before:
            return
        if before == "unmet":
            del job.decided[key]
            job.revived.add(key)
            self._notifications.append(Notification(job, key, None, False))
        starts_now = now == "started" and (job.spec.overlap == "REPLACE" or not (job.overlapping or job.queued))
        comes_later = now == "started" and key in job.overflow and not self.would_overlap(job)
        if job.is_suppressed or job in self.spared or comes_later or (starts_now and job.order and job.order[0] != key):
            return
        if now is not None:
            job.decided[key] = now
        if now == "started":
            self._offer(Execution(job, key or self.now_ms, "", may_begin=key not in job.revived))
        elif now == "unmet" and job.is_error_step and job.recurs:
            # The tick is skipped permanently, as if the overlap policy had refused its start.
            job.decided[key] = "started"
            # A tick can arrive again from an upstream's successor, and still counts once.
            if key not in job.skipped:
                self.skip(job, key)
        elif now == "unmet":
            job.was_unmet = True
            self.counts[job.spec.namespace, "skipped"] += job.recurs and key not in job.revived
            self._notifications.append(Notification(job, key, "failed", key not in job.revived))

    def _cancel_finished_retirees(self, among: Iterable[Job]) -> bool:
        """Cancels one retiring job or workflow whose work is done. Returns whether there was any."""
        for job in [job for job in among if job.is_retired and not (job.has_finished_retiring or job in self.spared)]:
            jobs = self.steps(job.workflow) if job.workflow else [job]
            if not any(
                step.unfinished
                or step.parents_of_orphans
                or step.is_backfilling
                or step.has_pending_run
                or (step.queued and not step.is_paused)
                for step in jobs
            ):
                for step in jobs:
                    # Unlike a person's cancel, this one leaves the dead letters their children.
                    Model.stop(self, step)
                    step.has_finished_retiring = True
                return True
        return False
