"""Recognizes the repeat of a request that an application with another default retry policy has made first.

During a rollout, two processes send the same call under one request id, with different policies.
`repeats.py` accepts that where it can compare the stored job with the request. It cannot for a job key, a named
schedule, a workflow, or a job that was changed or removed since. So the request is sent again as the other application
would have sent it, and the node compares the two as usual.
"""

import copy
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from dataclasses import replace
from typing import TypeVar

from raftsched.client.errors import IdempotencyConflict, JobNotFound, PermissionDenied, UnknownName
from raftsched.client.messages import convert
from raftsched.client.messages.default_retry import DefaultRetry
from raftsched.client.messages.task_payloads import RetrySource
from raftsched.client.messages.trailers import without_trailer
from raftsched.client.types.policies import RetryPolicy
from raftsched.v1 import job_pb2

Request = TypeVar("Request")
Response = TypeVar("Response")

_PLAIN_ATTEMPTS = 3


async def repeat_with_other_defaults(
    conflict: IdempotencyConflict,
    send: Callable[[Request], Awaitable[Response]],
    request: Request,
    *,
    jobs_of: Callable[[Request], Sequence[job_pb2.Job]],
    sources: Sequence[RetrySource],
    read: Callable[[int], Awaitable[job_pb2.Job]],
) -> Response:
    """Returns the response to the first request, or raises `conflict` if this request differs in more than the default.

    `sources` has an item for each job of the request. `read` returns the stored job for a position among them.
    """
    bare = copy.deepcopy(request)
    for job in jobs_of(bare):
        if job.payload:
            job.payload = without_trailer(job.payload)
    if bare != request:
        # The first request may have been stored without trailers.
        with suppress(IdempotencyConflict):
            return await send(bare)
        with suppress(IdempotencyConflict):
            return await repeat_with_other_defaults(conflict, send, bare, jobs_of=jobs_of, sources=sources, read=read)
    spelled_out = copy.deepcopy(request)
    for job in jobs_of(spelled_out):
        _spell_out(job)
    if spelled_out != request:
        with suppress(IdempotencyConflict):
            return await send(spelled_out)
    positions = [at for at, source in enumerate(sources) if source != "own"]
    if not positions:
        raise conflict
    # The quick policy follows from the usual one, but not the other way round.
    telling = min(positions, key=lambda at: sources[at] == "quick")
    tried = [request, spelled_out]
    async with aclosing(_candidates(lambda: read(telling))) as candidates:
        async for default in candidates:
            for is_spelled_out in (False, True):
                again = copy.deepcopy(request)
                jobs = jobs_of(again)
                for at in positions:
                    jobs[at].ClearField("retry")
                    # Such a policy has no single attempt for a job that starts at most once.
                    at_most_once = jobs[at].at_most_once and not is_spelled_out
                    if retry := default.policy(sources[at], at_most_once=at_most_once):
                        convert.set_retry(jobs[at].retry, retry)
                if is_spelled_out:
                    for job in jobs:
                        _spell_out(job)
                if again not in tried:
                    tried.append(again)
                    with suppress(IdempotencyConflict):
                        return await send(again)
    raise conflict


def _spell_out(job: job_pb2.Job) -> None:
    """Completes a policy that leaves its attempts open, as in the request ids that an earlier release has stored."""
    if job.HasField("retry") and not job.retry.max_attempts:
        if job.retry.HasField("initial_backoff"):
            job.retry.max_attempts = _PLAIN_ATTEMPTS
        else:
            convert.set_retry(job.retry, RetryPolicy(_PLAIN_ATTEMPTS))


async def _candidates(read: Callable[[], Awaitable[job_pb2.Job]]) -> AsyncGenerator[DefaultRetry, None]:
    """Yields no policy, the default of `App`, and that of the `App(retry=...)` that the stored job suggests."""
    yield DefaultRetry()
    yield DefaultRetry.of(None)
    try:
        stored = convert.job_value(await read()).retry
    except (JobNotFound, UnknownName, PermissionDenied):
        return
    yield DefaultRetry.of(stored)
    # A stored policy has a `max_backoff` even if its request had none.
    yield DefaultRetry.of(replace(stored, max_backoff=None))
    # It has attempts and a backoff too.
    yield DefaultRetry.of(RetryPolicy(max_elapsed=stored.max_elapsed, non_retryable_errors=stored.non_retryable_errors))
