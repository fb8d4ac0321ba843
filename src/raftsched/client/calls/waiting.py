"""Waits for the result of a job."""

import asyncio
import math
from contextlib import suppress
from datetime import timedelta
from typing import Protocol

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import InvalidField, JobFailed, JobNotFound, NoResult, WaitTimeout
from raftsched.client.messages.fields import as_span
from raftsched.client.transport import stand_in
from raftsched.client.values import Execution, ExecutionState, Job, JobState, Triggered

# The pause between two looks is a share of the time waited so far, so short jobs answer fast and long ones cost little.
_PAUSE_SHARE = 0.2
_SHORTEST_PAUSE_S = 0.002
_LONGEST_PAUSE_S = 1.0
# The look at the end of the timeout may take this long, so that a timeout of 0 still returns a result that is there.
LAST_LOOK_S = 1.0

_ENDED = (JobState.CANCELLED, JobState.COMPLETED, JobState.UPSTREAM_FAILED)


class _Reads(Protocol):
    """The methods of other parts that a wait uses."""

    async def get(self, job_id: int | str, *, linearizable: bool = False) -> Job: ...
    async def get_execution(self, execution_id: int, *, linearizable: bool = False) -> Execution: ...
    async def get_result(self, execution_id: int, *, linearizable: bool = False) -> bytes: ...


class WaitCalls(ClientPart):
    """A part of Client."""

    async def wait_result(
        self: _Reads,
        job: Job | Triggered | int | str,
        timeout: float | timedelta | None = None,  # noqa: ASYNC109
    ) -> bytes:
        """Waits until the job has succeeded, through all its retries, and returns its handler's result.

        `job` is a job, its id or name, or the answer of `trigger`. A recurring job gives the result of its newest
        execution, or of its first if it has not run yet. `timeout` is in seconds; None waits without a limit.

        Raises JobFailed if the job became a dead letter, was cancelled or can no longer run. Raises WaitTimeout, which
        is a TimeoutError, when the time is over; the job goes on. Raises JobNotFound.
        """
        timeout_s, advice = timeout_seconds(timeout), ""
        if (local := stand_in.current) is not None:
            timeout_s, advice = local.longest_wait_s if timeout_s == math.inf else timeout_s, f" {local.wait_advice}"
        watch = _Watch(self, job)
        now_s = asyncio.get_running_loop().time
        began_s = now_s()
        try:
            async with asyncio.timeout(None if timeout_s == math.inf else timeout_s + LAST_LOOK_S):
                while (result := await watch.look()) is None:
                    waited_s = now_s() - began_s
                    if waited_s >= timeout_s:
                        raise TimeoutError
                    await asyncio.sleep(min(pause_after_s(waited_s), timeout_s - waited_s))
        except TimeoutError:
            raise WaitTimeout(f"No result after {timeout_s:g} s: {watch.seen}.{advice}") from None
        return result


def never_runs(job: Job) -> bool:
    """Whether the job starts no further run, unless somebody acts."""
    return job.state in _ENDED and not job.awaits_replay


def pause_after_s(waited_s: float) -> float:
    return min(max(_SHORTEST_PAUSE_S, waited_s * _PAUSE_SHARE), _LONGEST_PAUSE_S)


def timeout_seconds(timeout: float | timedelta | None) -> float:
    """Infinite for None. Raises InvalidField."""
    return math.inf if timeout is None or timeout == math.inf else as_span(timeout, "timeout").total_seconds()


class _Watch:
    """Follows a job until it has an execution, and that execution from then on.

    Reads are linearizable: a node that is cut off would show an old state for ever.
    """

    def __init__(self, client: _Reads, job: Job | Triggered | int | str) -> None:
        self._client = client
        self._execution_id: int | None = None
        self.seen = "no node has answered"
        self._name = job if isinstance(job, str) else ""
        if not isinstance(job, Triggered):
            self._job_id = job.id if isinstance(job, Job) else job
        elif job.execution_id is None:
            raise InvalidField("the trigger started no execution: it was skipped or queued", field="job")
        else:
            self._execution_id = job.execution_id

    async def look(self) -> bytes | None:
        """The result; None while there may still be one. Raises JobFailed."""
        if self._execution_id is None:
            job = await self._client.get(self._job_id, linearizable=True)
            if self._name and self._name != self._job_id and job.last_execution_id is None and never_runs(job):
                # A deployment may have given the name, and the run, to a successor.
                with suppress(JobNotFound):
                    job = await self._client.get(self._name, linearizable=True)
            self._job_id = job.id
            self.seen = f"job {job.id} is {job.state}"
            if job.last_execution_id is None:
                if never_runs(job):
                    raise JobFailed(f"{self.seen} and has not run", metadata={"state": job.state})
                return None
            if job.state is JobState.SUCCEEDED:
                return await self._client.get_result(job.last_execution_id)
            self._execution_id = job.last_execution_id
            # A short handler ends during that call, and its result then takes one more call instead of two.
            with suppress(NoResult):
                return await self._client.get_result(self._execution_id, linearizable=True)
        execution = await self._client.get_execution(self._execution_id, linearizable=True)
        self.seen = f"execution {execution.id} of job {execution.job_id} is {execution.state}"
        if execution.wait_reason:
            self.seen += f"; {execution.wait_reason}"
        if execution.state is ExecutionState.SUCCEEDED:
            return await self._client.get_result(execution.id)
        if execution.replayed_as is not None:
            self._execution_id = execution.replayed_as
            return await self.look()
        if execution.state in (ExecutionState.DEAD_LETTER, ExecutionState.CANCELLED):
            raise JobFailed(
                f"{self.seen}: {execution.error}" if execution.error else self.seen,
                metadata={"state": execution.state, "execution_id": str(execution.id), "error": execution.error},
            )
        return None
