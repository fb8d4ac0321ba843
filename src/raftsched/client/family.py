"""The spawns, waits and remembered steps of one run of a handler. `Context` documents them for users.

Each operation is one coroutine. An async handler awaits it, and any other handler runs it through `BlockingCalls`, so
the handler's own iterables and functions always run in the handler's thread or process.
"""

import inspect
import itertools
import threading
from collections import Counter
from collections.abc import AsyncIterable, AsyncIterator, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Any

from raftsched.client.children import Children, call_child_service
from raftsched.client.dedup import BlockingCalls, Calls, Dedup
from raftsched.client.errors import InvalidField, WaitTimeout, permanent
from raftsched.client.messages.batches import Batcher
from raftsched.client.messages.fields import build, counted_from, set_duration
from raftsched.client.messages.results import decoder_of, with_encoding
from raftsched.client.notes import Notes
from raftsched.client.outcomes import PermanentError
from raftsched.client.tasks.body import result_codec
from raftsched.client.tasks.task import TaskCall
from raftsched.client.values import JobSpec
from raftsched.v1 import child_pb2, job_pb2

# The limits of one SpawnChildrenRequest; see child.proto.
PAGE_JOBS = 1_000
_PAGE_BYTES = 1024 * 1024
# A step's dedup key has at most 200 characters, and begins with the idempotency key.
_MAX_STEP_NAME_LENGTH = 150

_in_step: ContextVar[bool] = ContextVar("raftsched_in_step", default=False)


class Family:
    """What one run of a handler has spawned and waited for. A handler's threads and asyncio tasks share it.

    Every run starts with an empty Family, and rebuilds it from the cluster's responses. A handler that repeats its
    calls in the same order therefore sends the same requests, by which the cluster recognizes each wait.

    Invariant: once a wait has suspended this run, which `notes.wait` records, every operation raises Suspended.

    Invariant: a wait runs beside no other operation. The cluster keeps only one wait for an execution, and a suspension
    would abandon the other operation halfway.
    """

    def __init__(
        self, calls: Calls, notes: Notes, *, execution_id: int, token: int, namespace: str, idempotency_key: str
    ) -> None:
        self._calls = calls
        self._notes = notes
        self._lease: dict[str, Any] = {"execution_id": execution_id, "token": token}
        self._namespace = namespace
        self._idempotency_key = idempotency_key
        self._uploads = itertools.count(1)
        # Guards the three fields below.
        self._lock = threading.Lock()
        # The number of operations in progress, by kind: "spawn", "step" or "wait".
        self._running: Counter[str] = Counter()
        # The kind, and the key or name, of each spawn and step that is in progress or has succeeded.
        self._used: set[tuple[str, str | None]] = set()
        # The highest spawn number so far.
        self._through_spawn = 0
        # `_through_spawn` at the last wait that saw all its children end.
        self._after_spawn = 0
        # The number of waits that got an outcome, by their `through_spawn`, `fail_fast` and `signal`.
        self._waits: Counter[tuple[int, bool, str]] = Counter()

    async def spawn(self, calls: Calls, jobs: Iterable[Any] | AsyncIterable[Any], key: str) -> Children[Any]:
        with _checking():
            if not isinstance(jobs, Iterable | AsyncIterable):
                raise InvalidField("must be an iterable; put a single call in a list", field="jobs")
            page_of = partial(build, child_pb2.SpawnChildrenRequest, **self._lease, key=key, upload=next(self._uploads))
            probe = page_of()
        with self._operation("spawn", key):
            response: child_pb2.SpawnChildrenResponse = await call_child_service(calls, probe)
            if not response.spawn:
                offset = 0
                async for page, is_last in self._pages(jobs):
                    request = page_of(offset=offset, last=is_last)
                    request.jobs.extend(page.jobs)
                    with counted_from(offset):
                        response = await call_child_service(calls, request)
                    offset += len(page.jobs)
            with self._lock:
                self._through_spawn = max(self._through_spawn, response.spawn)
        return Children(self._calls, self._notes, **self._lease, spawn=response.spawn, count=response.count)

    async def wait(self, calls: Calls, limit: timedelta | float | None, fail_fast: bool, signal: str | None) -> Any:
        with self._operation("wait"):
            with _checking():
                if signal == "":
                    raise InvalidField("must not be empty; leave it out to wait for children", field="signal")
                request = build(child_pb2.CheckWaitRequest, **self._lease, fail_fast=fail_fast, signal=signal or "")
                if not signal:
                    request.after_spawn, request.through_spawn = self._after_spawn, self._through_spawn
                identity = request.through_spawn, request.fail_fast, request.signal
                request.repeat = self._waits[identity]
                if limit is not None:
                    # A negative timeout is valid: a handler may compute it from a deadline that has passed by a later
                    # run.
                    set_duration(request.timeout, 0 if _is_negative(limit) else limit, "timeout")
            response: child_pb2.CheckWaitResponse = await call_child_service(calls, request)
            self._waits[identity] += 1
            counts = response.children
            awaited = f"the signal {signal!r}" if signal else f"{counts.unfinished:,} of {counts.total:,} children"
            if response.outcome == child_pb2.WAIT_OUTCOME_SUSPEND:
                self._notes.set_wait(f"waits for {awaited if signal else 'its children'}")
                self._notes.raise_if_suspended()
            if response.outcome == child_pb2.WAIT_OUTCOME_TIMED_OUT:
                raise permanent(WaitTimeout(f"The wait for {awaited} has timed out."))
            if signal:
                return decoder_of(object)(with_encoding(response.value, response.encoding))
            if not counts.unfinished:
                self._after_spawn = request.through_spawn
            return None

    async def step(self, calls: Calls, name: str, function: "partial[Any]") -> Any:
        is_blocking = isinstance(calls, BlockingCalls)
        with _checking():
            if not isinstance(name, str) or not 0 < len(name) <= _MAX_STEP_NAME_LENGTH:
                raise InvalidField(f"must be a string of 1 to {_MAX_STEP_NAME_LENGTH} characters", field="name")
            codec = result_codec(function.func)
        key = f"{self._idempotency_key}/step/{name}"
        once = Dedup(calls, key=key, namespace=self._namespace, **self._lease, keep=None, keep_while_unfinished=True)
        with self._operation("step", name):
            async with once:
                if not once.done:
                    outside = _in_step.set(True)
                    try:
                        value = function()
                        if inspect.isawaitable(value) and not is_blocking:
                            value = await value
                    finally:
                        _in_step.reset(outside)
                    once.result = codec.encode_result(value) or b"null"
        # The first run decodes the stored value too, so that every run continues with an equal one.
        return codec.decode_result(bytes(once.result))

    @contextmanager
    def _operation(self, kind: str, name: str | None = None) -> Iterator[None]:
        """Enforces the class's invariants, and reserves the key or name. An operation that raises may be repeated."""
        with self._lock:
            self._notes.raise_if_suspended()
            if kind != "step" and _in_step.get():
                raise PermanentError(f"a step cannot {kind}, because later runs skip the step: {kind} after it")
            if self._running["wait"] or (kind == "wait" and self._running.total()):
                raise PermanentError("a wait cannot run beside another wait, spawn or step: call them in turn")
            if name is not None and (kind, name) in self._used:
                word = "key" if kind == "spawn" else "name"
                raise PermanentError(
                    f"this run already has a {kind} with the {word} {name!r}. Only the first {kind} for a {word} takes"
                    f" effect, so give each its own {word}, such as f'page-{{number}}'"
                )
            self._used.add((kind, name))
            self._running[kind] += 1
        try:
            yield
        except BaseException:
            self._used.discard((kind, name))
            raise
        finally:
            with self._lock:
                self._running[kind] -= 1

    async def _pages(
        self, jobs: Iterable[Any] | AsyncIterable[Any]
    ) -> AsyncIterator[tuple[job_pb2.BatchCreateJobsRequest, bool]]:
        """Yields the jobs in pages, each with whether it is the last."""
        batcher = Batcher(self._namespace, max_jobs=PAGE_JOBS, max_bytes=_PAGE_BYTES)
        async for job in jobs if isinstance(jobs, AsyncIterable) else _each(jobs):
            with _checking():
                full = batcher.add(self._spec_of(job))
            if full is not None:
                yield full, False
        yield batcher.batch, True

    def _spec_of(self, job: object) -> JobSpec:
        if isinstance(job, JobSpec):
            return job
        if not isinstance(job, TaskCall):
            raise InvalidField(f"holds a {type(job).__name__}; give task.prepare(...) or a JobSpec", field="jobs")
        if job.task._request_id is not None or job.task._sender is not None:
            raise InvalidField("a child has no request_id or sender; the spawn's key prevents duplicates", field="jobs")
        # A task's prepared call has its application's default namespace. The parent may be in another, and its children
        # must be there too.
        return job.spec if job.spec.namespace == self._namespace else replace(job.spec, namespace=self._namespace)


@contextmanager
def _checking() -> Iterator[None]:
    """Makes an invalid argument fail the execution permanently, as the cluster's refusals do."""
    try:
        yield
    except InvalidField as error:
        error.permanent = True
        raise


def _is_negative(duration: object) -> bool:
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    return isinstance(seconds, int | float) and seconds < 0


async def _each(items: Iterable[Any]) -> AsyncIterator[Any]:
    for item in items:
        yield item
