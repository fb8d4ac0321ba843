"""Extends the reference model with missed ticks that wait their turn, under the catch-up policy ALL."""

from raftsched.model.limits import MISSED_AFTER_MS
from tests.reference.deferral import Deferral
from tests.reference.jobs import Job, has_schedule


class Turns(Deferral):
    """The model, in which a job stays at a missed tick while the overlap policy would skip it or cancel a run."""

    def due(self) -> list[Job]:
        return [job for job in super().due() if not self.waits_its_turn(job)]

    def waits_its_turn(self, job: Job) -> bool:
        spec = job.spec
        if spec.catch_up != "ALL" or not has_schedule(spec) or self.now_ms - job.next_ms <= MISSED_AFTER_MS:
            return False
        deadline_ms = self._deadline_ms(job, job.next_ms)
        if 0 < spec.max_runs <= job.fired or (deadline_ms is not None and deadline_ms <= self.now_ms):
            return False
        return self.would_overlap(job) or (spec.overlap == "REPLACE" and bool(job.overlapping))
