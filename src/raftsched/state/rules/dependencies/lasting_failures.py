"""Finds the failures that a cancel must not turn into a skip, which would start a `none_failed` downstream.

A paused job counts its upstreams' failures, but passes none on. So a failure may have *ruled out* an instance, by
making its rule impossible to meet, although the instance is still OPEN or does not exist.
"""

from raftsched.model.dag import Rule, Verdict, evaluate_rule
from raftsched.state.context import ApplyContext
from raftsched.state.rules.dependencies.excluded_upstreams import is_cancelled
from raftsched.state.rules.dependencies.instance_rows import kept_times_ms
from raftsched.store import id_columns, keys
from raftsched.store.jobs.dependency_rows import Ended, Instance, InstanceState, Wait

# The most dependencies that one search follows, nearest first. More would delay the commands behind it.
_MAX_EDGES = 100


def outcome_of_cancelled(context: ApplyContext, packed_job: bytes, instance: bytes = keys.NO_INSTANCE) -> Ended:
    """Returns FAILED if the job's upstreams had ruled out this instance before the job's cancel, and else SKIPPED."""
    if context.writer.get(context.tables.waits, packed_job + instance) is None:
        return Ended.SKIPPED
    return Ended.FAILED if FailureSearch(context, packed_job, edges=0).is_ruled_out(instance) else Ended.SKIPPED


class FailureSearch:
    """Evaluates the rules of a job and of its transitive upstreams as if none of them were paused.

    It looks beyond no cancelled upstream except `origin`, whose cancel is only now being passed on.
    """

    def __init__(
        self, context: ApplyContext, packed_job: bytes, edges: int = _MAX_EDGES, origin: bytes = keys.NO_JOB
    ) -> None:
        self._context, self._job = context, packed_job
        # The dependent jobs that the search has reached, each with the upstreams that it has followed.
        self._jobs: dict[bytes, tuple[Wait, list[bytes]]] = {}
        self._known: dict[bytes, bool] = {}
        reached = [packed_job]
        for job in reached:
            if job not in self._jobs and (value := self._row(job)):
                wait = Wait.unpack(value)
                room = 0 if job not in (packed_job, origin) and is_cancelled(context, job) else edges + 1 - len(reached)
                followed = id_columns.split_ids(wait.upstreams[: room * keys.ID_BYTES])
                self._jobs[job] = wait, followed
                reached += followed
        # The work for one instance.
        self.units = len(reached)

    def ticks_ms(self, after_ms: int, limit: int) -> list[int]:
        """Returns the next ticks for which any of the jobs has an instance."""
        found = {time_ms for job in self._jobs for time_ms in kept_times_ms(self._context, job, limit, after_ms)}
        return sorted(found)[:limit]

    def opens_ms(self, instance: bytes) -> int:
        """Returns the time at which one of the `ticks_ms` has fired, or 0 if its outcome was passed on before."""
        nearest = Instance.unpack(next(filter(None, (self._row(job + instance) for job in self._jobs))))
        return nearest.opens_ms if nearest.state == InstanceState.OPEN else 0

    def is_ruled_out(self, instance: bytes) -> bool:
        return self._is_ruled_out(self._job, instance)

    def _is_ruled_out(self, packed_job: bytes, instance: bytes) -> bool:
        if packed_job + instance not in self._known:
            self._known[packed_job + instance] = packed_job in self._jobs and self._evaluate(packed_job, instance)
        return self._known[packed_job + instance]

    def _evaluate(self, packed_job: bytes, instance: bytes) -> bool:
        wait, followed = self._jobs[packed_job]
        parts = (
            [packed_job + instance, packed_job + keys.NO_INSTANCE]
            if wait.recurring
            else [packed_job + keys.NO_INSTANCE]
        )
        counts = [Instance.unpack(value) if value else Instance() for value in map(self._row, parts)]
        if counts[0].state != InstanceState.OPEN:
            return counts[0].state == InstanceState.UNMET
        uncounted = [one for one in followed if not any(self._row(part + one) for part in parts)]
        failed = sum(one.failed for one in counts) + sum(self._is_ruled_out(one, instance) for one in uncounted)
        succeeded, skipped = sum(one.succeeded for one in counts), sum(one.skipped for one in counts)
        verdict = evaluate_rule(Rule(wait.rule), wait.total, succeeded=succeeded, failed=failed, skipped=skipped)
        return failed > 0 and verdict is Verdict.NEVER

    def _row(self, key: bytes) -> bytes | None:
        return self._context.writer.get(self._context.tables.waits, key)
