"""`Client.wait_result`, which polls a job until it has a result."""

import math
from contextlib import suppress
from datetime import timedelta
from typing import Any, Protocol

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import InvalidField, JobFailed, JobNotFound, NoResult, WaitTimeout
from raftsched.client.messages.fields import as_span
from raftsched.client.messages.results import decoder_of
from raftsched.client.transport import blocking, stand_in
from raftsched.client.values import Execution, ExecutionState, Job, JobState, Triggered

# The poll interval is this fraction of the time waited so far. Short jobs return quickly, and long ones cost little.
_PAUSE_FRACTION = 0.2
_MIN_PAUSE_S = 0.002
_MAX_PAUSE_S = 1.0
# The last poll may exceed the timeout by this much, so that a timeout of 0 still returns an existing result.
LAST_POLL_S = 1.0

_ENDED = (JobState.CANCELLED, JobState.COMPLETED, JobState.UPSTREAM_FAILED, JobState.NOT_NEEDED)


class _Reads(Protocol):
    """The methods of Client's other mixins that `wait_result` uses."""

    async def get(self, job_id: int | str, *, linearizable: bool = False) -> Job: ...
    async def get_execution(self, execution_id: int, *, linearizable: bool = False) -> Execution: ...
    async def _encoded_result(self, execution_id: int, *, linearizable: bool = False) -> bytes: ...


class WaitCalls(ClientPart):
    """The `wait_result` and `wait_value` methods of Client."""

    async def wait_result(
        self: _Reads,
        job: Job | Triggered | int | str,
        timeout: float | timedelta | None = None,  # noqa: ASYNC109
    ) -> bytes:
        """Waits through all retries until the job has succeeded, and returns its handler's result.

        Raises JobFailed if the job became a dead letter, was cancelled or can no longer run. Raises WaitTimeout, which
        is a TimeoutError, after `timeout`; the job itself continues. Raises JobNotFound.

        Args:
            job: A job, its id or name, or the result of `trigger`. For a recurring job, the call waits for its newest
                execution, or for its first if it has not run yet.
            timeout: A timedelta or a number of seconds. Default: no limit.
        """
        return bytes(await wait_encoded_result(self, job, timeout))

    async def wait_value(
        self: _Reads,
        job: Job | Triggered | int | str,
        kind: type = object,
        *,
        timeout: float | timedelta | None = None,  # noqa: ASYNC109
    ) -> Any:
        """Waits like `wait_result`, and decodes the result like `get_value`."""
        return decoder_of(kind)(await wait_encoded_result(self, job, timeout))


async def wait_encoded_result(
    client: _Reads,
    job: Job | Triggered | int | str,
    timeout: float | timedelta | None,  # noqa: ASYNC109
) -> bytes:
    """Like `Client.wait_result`, but the result keeps its encoding."""
    timeout_s, advice = timeout_seconds(timeout), ""
    if (local := stand_in.current) is not None:
        timeout_s, advice = local.longest_wait_s if timeout_s == math.inf else timeout_s, f" {local.wait_advice}"
    watch = _Watch(client, job)
    began_s = blocking.now_s()
    try:
        async with blocking.timeout(timeout_s + LAST_POLL_S):
            while (result := await watch.poll()) is None:
                waited_s = blocking.now_s() - began_s
                if waited_s >= timeout_s:
                    raise TimeoutError
                await blocking.sleep(min(pause_after_s(waited_s), timeout_s - waited_s))
    except TimeoutError:
        raise WaitTimeout(f"No result after {timeout_s:g} s: {watch.seen}.{advice}") from None
    return result


def never_runs(job: Job) -> bool:
    """Whether the job is CANCELLED, COMPLETED, NOT_NEEDED or UPSTREAM_FAILED, and no upstream's replay in progress may
    revive it.
    """
    return job.state in _ENDED and not job.awaits_replay


def pause_after_s(waited_s: float) -> float:
    return min(max(_MIN_PAUSE_S, waited_s * _PAUSE_FRACTION), _MAX_PAUSE_S)


def timeout_seconds(timeout: float | timedelta | None) -> float:
    """Returns the timeout in seconds, or infinity for None. Raises InvalidField."""
    return math.inf if timeout is None or timeout == math.inf else as_span(timeout, "timeout").total_seconds()


class _Watch:
    """Polls a job until it has an execution, and from then on polls that execution.

    `seen` describes the last observed state, for the timeout's message. Reads are linearizable, because a partitioned
    node would otherwise return a stale state forever.
    """

    def __init__(self, client: _Reads, job: Job | Triggered | int | str) -> None:
        self._client = client
        self._execution_id: int | None = None
        self.seen = "no node has responded"
        self._name = job if isinstance(job, str) else ""
        if not isinstance(job, Triggered):
            self._job_id = job.id if isinstance(job, Job) else job
        elif job.execution_id is None:
            raise InvalidField("the trigger started no execution: it was skipped or queued", field="job")
        else:
            self._execution_id = job.execution_id

    async def poll(self) -> bytes | None:
        """Polls once. Returns the result, or None if there may still be one later. Raises JobFailed."""
        if self._execution_id is None:
            job = await self._client.get(self._job_id, linearizable=True)
            if self._name and self._name != self._job_id and job.last_execution_id is None and never_runs(job):
                # The job may have been replaced before it ran. Its successor under the same name then runs instead.
                with suppress(JobNotFound):
                    job = await self._client.get(self._name, linearizable=True)
            self._job_id = job.id
            self.seen = f"job {job.id} is {job.state}"
            if job.last_execution_id is None:
                if never_runs(job):
                    raise JobFailed(f"{self.seen} and has not run", metadata={"state": job.state})
                return None
            if job.state is JobState.SUCCEEDED:
                return await self._client._encoded_result(job.last_execution_id)
            self._execution_id = job.last_execution_id
            # The result is requested before the execution's state. A short handler has often finished by now, and the
            # call to `get_execution` is then saved.
            with suppress(NoResult):
                return await self._client._encoded_result(self._execution_id, linearizable=True)
        execution = await self._client.get_execution(self._execution_id, linearizable=True)
        self.seen = f"execution {execution.id} of job {execution.job_id} is {execution.state}"
        if execution.wait_reason:
            self.seen += f"; {execution.wait_reason}"
        if execution.state is ExecutionState.SUCCEEDED:
            return await self._client._encoded_result(execution.id)
        if execution.replayed_as is not None:
            self._execution_id = execution.replayed_as
            return await self.poll()
        if execution.state in (ExecutionState.DEAD_LETTER, ExecutionState.CANCELLED):
            raise JobFailed(
                f"{self.seen}: {execution.error}" if execution.error else self.seen,
                metadata={"state": execution.state, "execution_id": str(execution.id), "error": execution.error},
            )
        return None
