"""Extends the reference model with job keys, as the manual and job.proto state them.

Unlike the cluster, the model stores nothing for a key. It finds the two places among the unfinished jobs.
"""

from collections.abc import Sequence

from raftsched.client import JobSpec
from tests.reference.jobs import ENDS, Execution, Job, key_of, ms
from tests.reference.trees import Trees


class JobKeys(Trees):
    """The model, extended with sends that may be merged into an earlier job."""

    def __init__(self, now_ms: int) -> None:
        super().__init__(now_ms)
        # The executions that were cancelled while they ran, and that their worker has not reported since, with the root
        # of each one's tree.
        self.stopping: dict[Execution, Job] = {}
        # The parents that have ended with unfinished children, each with its root. That root may be removed first.
        self._roots: dict[Execution, Job] = {}

    def root_of(self, job: Job) -> Job:
        for parent in job.ancestors:
            if parent in self._roots and parent.family.unfinished:
                return self._roots[parent]
        return job.ancestors[-1].job if job.ancestors else job

    def running(self, *, besides: Execution | None = None) -> list[JobSpec]:
        """A stopping handler counts like a running one."""
        return super().running(besides=besides) + [one.spec for one in self.stopping]

    def report(self, executions: list[Execution], outcome: str) -> None:
        super().report([one for one in executions if one not in self.stopping], outcome)
        for one in executions:
            self.stopping.pop(one, None)

    def is_outdated(self, dead_letter: Execution) -> bool:
        """Whether a bulk replay skips it because of its tree's key."""
        root = self.root_of(dead_letter.job)
        newer = [job for job in self.jobs.values() if job.id > root.id and key_of(job.spec) == key_of(root.spec)]
        return bool(root.spec.key) and any(
            job in self.places(root.spec) or any(one.attempts for one in job.executions) for job in newer
        )

    def _end(self, execution: Execution, state: str, counted_as: str = "") -> None:
        root = self.root_of(execution.job)
        if execution.state == "RUNNING":
            self.stopping[execution] = root
        if root.spec.key and execution.family.unfinished:
            self._roots[execution] = root
        super()._end(execution, state, counted_as)

    def _orphans(self, spec: JobSpec) -> list[Job]:
        """Returns the unfinished descendants of the key's ended jobs."""
        children = [job for job in self.present() if job.ancestors and job.state not in ENDS]
        # No cancel reaches a cleanup or its descendants.
        roots = {job: self.root_of(job) for job in children if not job.is_of_cleanup}
        return [job for job, root in roots.items() if key_of(root.spec) == key_of(spec) and root.state in ENDS]

    def _cancel_orphans(self, spec: JobSpec, tenant: str = "") -> list[Job]:
        """Returns the jobs at the top of the cancelled trees. A tenant spares the trees of others."""
        every_top = dict.fromkeys(job.ancestors[-1] for job in self._orphans(spec))
        tops = [top for top in every_top if tenant in ("", top.job.spec.tenant)]
        for top in tops:
            self._cancel_family(top.family)
        return [top.job for top in tops]

    def places(self, spec: JobSpec) -> tuple[Job | None, Job | None]:
        """Returns the job of the spec's key that has begun, and the one that waits."""
        if not spec.key:
            return None, None
        jobs = [job for job in self.present() if key_of(job.spec) == key_of(spec) and job.state not in ENDS]
        (begun,) = [job for job in jobs if any(one.attempts for one in job.unfinished)] or [None]
        if begun is None and len(jobs) == 2:
            # The older one is a replay that continues earlier work.
            begun = min(jobs, key=lambda job: job.id)
        (waiting,) = [job for job in jobs if job is not begun] or [None]
        return begun, waiting

    def is_behind(self, job: Job) -> bool:
        """Whether the job waits for the end of other work with its key."""
        begun, waiting = self.places(job.spec)
        is_waiting = job is waiting or (job is begun and not job.unfinished[0].attempts)
        return is_waiting and (begun not in (None, job) or self._is_key_held(job))

    def _is_key_held(self, job: Job) -> bool:
        """Whether work with the job's key goes on after its execution has ended."""
        is_afresh = any(one.family.is_cancelled for one in job.executions)
        roots = [root for root in self.stopping.values() if root is not job or is_afresh]
        return any(key_of(root.spec) == key_of(job.spec) for root in roots) or bool(self._orphans(job.spec))

    def may_start(self, execution: Execution) -> bool:
        """Whether its key allows a lease. A replace may have moved its time into the future."""
        job = execution.job
        return not job.spec.key or (execution.time_ms <= self.now_ms and not self.is_behind(job))

    def mixes_tenants(self, specs: Sequence[JobSpec]) -> bool:
        """Whether a call with these sends must be refused."""
        tenants: dict[object, set[str]] = {}
        for spec in (spec for spec in specs if spec.key):
            jobs = [job for job in self.places(spec) if job and not self._is_too_late(job)]
            jobs += [job.ancestors[-1].job for job in self._orphans(spec) if self._is_replaced(job, spec)]
            tenants.setdefault(key_of(spec), set()).update(one.tenant for one in (spec, *(job.spec for job in jobs)))
        return any(len(of_key) > 1 for of_key in tenants.values())

    def _is_replaced(self, orphan: Job, spec: JobSpec) -> bool:
        return spec.if_running == "replace" and not orphan.ancestors[-1].family.is_cancelled

    def merge(self, spec: JobSpec) -> Job | None:
        """Applies a send to the jobs of its key. Returns the job that absorbs it, or None if it needs a new job."""
        begun, waiting = self.places(spec)
        if spec.if_running == "replace":
            self._cancel_orphans(spec)
        is_replaced = begun and not begun.unfinished[0].attempts and spec.if_waiting != "keep"
        if begun and (spec.if_running == "replace" or is_replaced):
            self._revoke(begun)
            begun = None
        # New arguments must not meet the progress and the children that a replay has inherited.
        is_outdated = waiting and len(waiting.executions) > 1 and spec.if_waiting != "keep"
        continues = waiting and any(one.family.journal or one.progress is not None for one in waiting.unfinished)
        if continues and not is_outdated and spec.if_running != "skip":
            if not begun and spec.if_running != "replace":
                return None
            is_outdated = True
        if waiting and self._is_too_late(waiting):
            self._miss_deadline(waiting)
            waiting = None
        elif is_outdated:
            self._revoke(waiting)
            waiting = None
        if waiting and spec.if_waiting != "keep":
            self._replace(waiting, spec)
        skips = begun and spec.if_running == "skip" and not begun.unfinished[0].is_cancel_requested
        if absorbing := waiting or (begun if skips else None):
            absorbing.sends += 1
        return absorbing

    def cancel_by_key(self, spec: JobSpec) -> list[Job]:
        jobs = [job for job in reversed(self.places(spec)) if job and spec.tenant in ("", job.spec.tenant)]
        for job in jobs:
            self._revoke(job)
        return jobs + self._cancel_orphans(spec, spec.tenant)

    def has_places_for(self, dead_letters: Sequence[Execution]) -> bool:
        """Whether each of these replays would find its key's waiting place free, or its tenant's older replay in it."""
        taken = {}
        for job in (one.job for one in dead_letters if one.job.spec.key):
            waiting = taken.get(key_of(job.spec)) or self.places(job.spec)[1]
            if waiting and (waiting.id > job.id or waiting.spec.tenant != job.spec.tenant):
                return False
            taken[key_of(job.spec)] = job
        return True

    def replay(
        self, execution: Execution, *, keep_progress: bool, afresh: bool = False, start: int | None = None
    ) -> bool:
        if execution.refuses_replay or not self.has_places_for([execution]):
            return False
        if outdated := self.places(execution.job.spec)[1]:
            self._revoke(outdated)
        return super().replay(execution, keep_progress=keep_progress, afresh=afresh, start=start)

    def _is_too_late(self, job: Job) -> bool:
        deadline_ms = job.unfinished[0].deadline_ms if job.has_fired else self._deadline_ms(job, job.next_ms)
        return deadline_ms is not None and deadline_ms <= self.now_ms

    def _miss_deadline(self, job: Job) -> None:
        """Ends the job even if a pause or a backlog has kept it from firing."""
        if not job.has_fired:
            self.fire(job)
        self.expire()

    def _revoke(self, job: Job) -> None:
        self.stop(job)
        job.is_cancelled = True

    def _replace(self, job: Job, spec: JobSpec) -> None:
        time_ms = self.now_ms + ms(spec.delay)
        if spec.max_delay is not None:
            time_ms = min(time_ms, job.created_ms + ms(spec.max_delay))
        job.spec = spec
        job.forget_outdated_signals()
        for one in job.executions:
            one.is_before_change = one not in job.unfinished
        if not job.has_fired:
            job.next_ms = time_ms
        for one in job.unfinished:
            one.spec, one.payload = spec, spec.payload
            one.time_ms, one.deadline_ms = time_ms, self._deadline_ms(job, time_ms)
