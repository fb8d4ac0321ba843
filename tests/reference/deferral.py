"""Extends the reference model with executions that wait for a place under their job's overlap policy."""

from collections.abc import Iterable

from tests.reference.job_keys import JobKeys
from tests.reference.jobs import ENDS, Execution, Job


class Deferral(JobKeys):
    """The model, in which replays run in turn, and no execution starts beside a stopping handler of its job."""

    def __init__(self, now_ms: int) -> None:
        super().__init__(now_ms)
        # For each execution that has ended while it ran: the jobs for which its handler counts until it stops.
        self._counts_for: dict[Execution, set[Job]] = {}

    def replay(
        self, execution: Execution, *, keep_progress: bool, afresh: bool = False, start: int | None = None
    ) -> bool:
        if not super().replay(execution, keep_progress=keep_progress, afresh=afresh, start=start):
            return False
        fresh = execution.job.executions[-1]
        fresh.is_replay = True
        # It may have taken over the orphans that were in its way.
        fresh.is_deferred = self._must_wait(fresh)
        return True

    def propagate_all(self) -> None:
        while True:
            self._to_replay = [child for child in self._to_replay if not child.parent.is_deferred]
            super().propagate_all()
            waiting = sorted(self._deferred(self.present()), key=lambda one: one.job.id)
            if (first := next((one for one in waiting if self._has_place(one)), None)) is None:
                return
            first.is_deferred = False
            self._to_replay += first.family.children

    def _start(self, execution: Execution) -> None:
        super()._start(execution)
        execution.is_deferred = self._must_wait(execution)

    def _end(self, execution: Execution, state: str, counted_as: str = "") -> None:
        job, execution.is_deferred = execution.job, False
        if execution.state == "RUNNING" and (job.limits_overlap or self._successors(job)):
            self._counts_for[execution] = {job}
        super()._end(execution, state, counted_as)
        for later in () if job.unfinished else self._successors(job):
            if job in later.replayed_predecessors:
                later.replayed_predecessors.remove(job)
                for jobs in (self._counts_for.get(one, set()) for one in self.stopping):
                    jobs |= {later} if job in jobs else set()

    def _cancel_finished_retirees(self, among: Iterable[Job]) -> bool:
        for one in self.stopping:
            jobs = self._counts_for.get(one, set())
            jobs |= {later for job in jobs for later in self._successors(job)}
        return super()._cancel_finished_retirees(among)

    def _displace(self, older: Execution) -> None:
        """Spares replays, with their trees."""
        run = _run_of(older)
        if not (run.is_replay and run.state not in ENDS):
            super()._displace(older)

    def _must_wait(self, execution: Execution) -> bool:
        job = execution.job
        ahead = {*self._deferred([*job.linked_predecessors, job, *self._successors(job)])} - {execution}
        return job.limits_overlap and bool(ahead or not self._has_place(execution))

    def _has_place(self, execution: Execution) -> bool:
        for job in (execution.job, *self._successors(execution.job)):
            runs = {run for run in map(_run_of, job.overlapping) if not run.is_deferred} - {execution}
            counted = {job, *job.linked_predecessors}
            is_stopping = any(counted & self._counts_for.get(one, set()) for one in self.stopping)
            if job.limits_overlap and (runs or is_stopping):
                return False
        return True

    def _deferred(self, jobs: Iterable[Job]) -> list[Execution]:
        return [one for job in jobs for one in job.unfinished if one.is_deferred]

    def _successors(self, job: Job) -> list[Job]:
        return [one for one in self.present() if job in one.linked_predecessors]


def _run_of(overlapping: Execution) -> Execution:
    """For an ended parent, returns the present root of its orphans' tree, which may be a replay."""
    orphans = overlapping.family.unfinished if overlapping.state in ENDS else ()
    if overlapping.family.awaits_cleanups:
        return [overlapping, *overlapping.job.ancestors][-1]
    return orphans[0].ancestors[-1] if orphans and orphans[0].ancestors else overlapping
