"""`Client.wait_result`, which asks for a job's outcome, and then waits for it with long polls.

Only a success comes with the outcome. After any other end, plain reads decide.
"""

import math
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import Any, Protocol

from raftsched.client.calls.long_polls import Key, LongPolls, OnWake, current_scope, never
from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import (
    ExecutionNotFound,
    InvalidField,
    JobFailed,
    JobNotFound,
    RaftschedError,
    WaitTimeout,
)
from raftsched.client.messages import removed
from raftsched.client.messages.fields import as_duration, build
from raftsched.client.messages.results import decoder_of, with_encoding
from raftsched.client.transport import blocking, stand_in
from raftsched.client.types.values import Execution, ExecutionState, Job, JobState, Triggered
from raftsched.v1.execution_pb2 import AwaitedResult, WaitForResultsRequest, WaitForResultsResponse
from raftsched.v1.job_pb2 import GetJobRequest

# The poll interval is this fraction of the time waited so far. Short jobs return quickly, and long ones cost little.
_PAUSE_FRACTION = 0.2
_MIN_PAUSE_S = 0.002
_MAX_PAUSE_S = 1.0
# The last poll may exceed the timeout by this much, so that a timeout of 0 still returns an existing result.
LAST_POLL_S = 1.0

_ENDED = (JobState.CANCELLED, JobState.COMPLETED, JobState.UPSTREAM_FAILED, JobState.NOT_NEEDED)


class _Reads(Protocol):
    """The methods of Client that `wait_result` uses."""

    async def get(self, job_id: int | str, *, linearizable: bool = False) -> Job: ...
    async def get_execution(self, execution_id: int, *, linearizable: bool = False) -> Execution: ...
    async def _encoded_result(self, execution_id: int, *, linearizable: bool = False) -> bytes: ...
    async def _outcome_now(self, id_of_job: int) -> AwaitedResult | None: ...
    async def _await_outcome(
        self, key: Key, began_s: float, deadline_s: float, on_wake: OnWake
    ) -> AwaitedResult | None: ...


class WaitCalls(ClientPart):
    """The `wait_result` and `wait_value` methods of Client."""

    _long_polls: LongPolls | None = None

    async def wait_result(
        self: _Reads,
        job: Job | Triggered | int | str,
        timeout: float | timedelta | None = None,  # noqa: ASYNC109
    ) -> bytes:
        """Waits through all retries until the job has succeeded, and returns its handler's result.

        Raises JobFailed if the job became a dead letter, was cancelled or can no longer run. Raises WaitTimeout, which
        is a TimeoutError, after `timeout`; the job itself continues. Raises JobNotFound, or its subclass
        ResultRemoved if the job has succeeded and its result is no longer stored.

        The wait is a long poll, which continues on another node if its node fails. A node that hangs delays the result
        by up to 23 s. A node serves 10,000 waiting calls with 200,000 ids; beyond that, the client polls every second.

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

    async def _outcome_now(self, id_of_job: int) -> AwaitedResult | None:
        """Returns None for a job without an execution, and after a refusal, about which a plain read decides."""
        try:
            request = WaitForResultsRequest(job_ids=[build(GetJobRequest, id=id_of_job).id])
            response = await self._call(lambda stubs: stubs.executions.WaitForResults, request)
        except RaftschedError as error:
            if error.retryable:
                raise
            return None
        return next(iter(response.outcomes), None)

    async def _await_outcome(
        self, key: Key, began_s: float, deadline_s: float, on_wake: OnWake
    ) -> AwaitedResult | None:
        """Waits for the node's report, or else until the next poll is due."""
        # If two threads race here, the loser's waiter merely shares no calls.
        if (polls := self._long_polls) is None or polls.scope != current_scope():
            polls = self._long_polls = LongPolls()
        if polls.is_usable:
            return await polls.wait(self._long_poll, key, deadline_s, on_wake)
        on_wake()
        now_s = blocking.now_s()
        await blocking.sleep(min(pause_after_s(now_s - began_s), deadline_s - now_s))
        return None

    async def _long_poll(self, request: WaitForResultsRequest) -> WaitForResultsResponse:
        wait_s = request.timeout.ToMilliseconds() / 1000
        response = await self._pool.long_poll(lambda stubs: stubs.executions.WaitForResults, request, wait_s)
        self._index = max(self._index, response.index)
        return response


async def wait_encoded_result(
    client: _Reads,
    job: Job | Triggered | int | str,
    timeout: float | timedelta | None,  # noqa: ASYNC109
    check: Callable[[Callable[[], str]], float] | None = None,
    handler: str | None = None,
) -> bytes:
    """Like `Client.wait_result`, but the result keeps its encoding.

    `check` is `SlowWait.check`. `handler` is the only one whose jobs `client.get` finds.
    """
    timeout_s, advice = timeout_seconds(timeout), ""
    if (local := stand_in.current) is not None:
        timeout_s, advice = local.longest_wait_s if timeout_s == math.inf else timeout_s, f" {local.wait_advice}"
    watch = _Watch(client, job)
    on_wake = partial(check, lambda: watch.seen) if check else never
    began_s = blocking.now_s()
    try:
        async with blocking.timeout(timeout_s + LAST_POLL_S):
            result = await (watch.begin(handler) if timeout_s > 0 else watch.poll())
            is_last = timeout_s <= 0
            while result is None:
                if is_last:
                    raise TimeoutError
                outcome = await client._await_outcome(watch.key, began_s, began_s + timeout_s, on_wake)
                is_last = blocking.now_s() >= began_s + timeout_s
                result = await watch.follow(outcome)
    except TimeoutError:
        raise WaitTimeout(f"No result after {timeout_s:g} s: {watch.seen}.{advice}") from None
    except (JobNotFound, ExecutionNotFound) as error:
        return removed.result_from(error)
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
    return math.inf if timeout is None or timeout == math.inf else as_duration(timeout, "timeout").total_seconds()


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

    @property
    def key(self) -> Key:
        """What to wait for. The first poll has resolved a name to its id."""
        return (0, self._execution_id) if self._execution_id else (int(self._job_id), 0)

    async def begin(self, handler: str | None) -> bytes | None:
        """Like `poll`, but in one call if the job has succeeded or is in progress. `seen` then lacks the details."""
        outcome = None
        if self._execution_id is None and not isinstance(self._job_id, str):
            outcome = await self._client._outcome_now(self._job_id)
        if outcome is None or handler not in (None, outcome.handler):
            return await self.poll()
        if outcome.ended:
            return await self.follow(outcome if outcome.succeeded else None)
        self._execution_id, self.seen = outcome.execution_id, f"job {self._job_id} is unfinished"
        return None

    async def follow(self, outcome: AwaitedResult | None) -> bytes | None:
        """Like `poll`, but first uses what a long poll has reported."""
        if outcome is not None:
            if outcome.succeeded:
                return with_encoding(outcome.result, outcome.encoding)
            self._execution_id = outcome.execution_id or None
        return await self.poll()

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
