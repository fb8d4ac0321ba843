"""The spawns, waits, sleeps, patches and cleanups of one run of a handler. `Context` documents them for users."""

import itertools
from collections import Counter
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial
from types import GeneratorType
from typing import TYPE_CHECKING, Any, NoReturn

from raftsched.client.attempt.children import Children
from raftsched.client.attempt.dedup import Calls
from raftsched.client.errors import ChildFailed, InvalidField, NoResult, WaitTimeout, permanent
from raftsched.client.flows import sleeps, timeouts
from raftsched.client.flows.journal import CLEANUP, PATCH, SLEEP_SIGNAL, SPAWN, WAIT, Identity, is_sleep_signal
from raftsched.client.flows.operations import Operation
from raftsched.client.flows.run import Run, check_name, checking
from raftsched.client.flows.steps import Steps
from raftsched.client.messages.batches import Batcher
from raftsched.client.messages.convert import JobEncoder
from raftsched.client.messages.fields import build, counted_from, set_duration
from raftsched.client.messages.lease_block import LeaseBlock
from raftsched.client.messages.results import JsonResult, decoder_of, with_encoding
from raftsched.client.messages.trailers import without_trailer
from raftsched.client.tasks.body import result_codec
from raftsched.client.tasks.task import TaskCall
from raftsched.client.types.values import JobSpec
from raftsched.v1 import child_pb2, job_pb2
from raftsched.v1.child_pb2 import JournalEntry

if TYPE_CHECKING:
    from raftsched.client.tasks.codec import Codec

# The limits of one SpawnChildrenRequest; see child.proto.
PAGE_JOBS = 1_000
_PAGE_BYTES = 1024 * 1024
# The concrete classes come first, because they are checked several times as fast.
_ITERABLES = (list, GeneratorType, Iterable, AsyncIterable)


class Family:
    """What one run of a handler has spawned and waited for. A handler's threads and asyncio tasks share it.

    Every run starts with an empty Family, and rebuilds it from the journal and the cluster's responses. A handler that
    repeats its calls in the same order therefore gives each wait the same identity.
    """

    def __init__(
        self,
        run: Run,
        block: LeaseBlock,
        index: int,
        *,
        context: Callable[[], object],
        idempotency_key: str,
        stopped: Callable[[], Exception | None],
        awaits_cleanup: Callable[[], bool],
    ) -> None:
        self.run = run
        self.steps = Steps(
            run,
            block,
            index,
            context=context,
            idempotency_key=idempotency_key,
            stopped=stopped,
            awaits_cleanup=awaits_cleanup,
        )
        self._sleeps = sleeps.Sleeps(run)
        self._namespace = self.steps.namespace
        self._uploads = itertools.count(1)
        # The spawns by number, and the highest number. They change under `run.lock`.
        self._spawns: dict[int, Children[Any]] = {}
        self._through_spawn = 0
        # `_through_spawn` at the last wait that saw all its children end.
        self._after_spawn = 0
        # The number of waits that got an outcome, by the fields of their identity that follow `repeat`.
        self._waits: dict[tuple[int, bool, tuple[str, ...]], int] = {}
        # For the check of flows: the codecs of the waits that have a `kind`, by signal.
        self.signal_codecs: dict[str, Codec] = {}
        self._patches: dict[str, bool] = {}
        # The number of calls of `on_cancel`, by name.
        self._cleanups: Counter[str] = Counter()
        self._handler = block.settings_of(index).handler

    async def spawn(self, calls: Calls, jobs: Iterable[Any] | AsyncIterable[Any], key: str) -> Children[Any]:
        run = self.run
        with checking():
            if not isinstance(jobs, _ITERABLES):
                raise InvalidField("must be an iterable; put a single call in a list", field="jobs")
            if not isinstance(key, str):
                key = build(child_pb2.SpawnChildrenRequest, key=key).key
        await run.admit(calls)
        if (entry := run.go_past("spawn", key, call := Identity(SPAWN, key))) is None:
            with run.operation("spawn", key) as operation:
                if (entry := await run.look_up(calls, call)) is None:
                    entry = await self._upload(calls, jobs, key, operation)
                    run.recorded(call)
        number = entry.spawn
        children: Children[Any] = Children(
            run, spawn=number, count=entry.children.total, key=key, results=entry.results
        )
        with run.lock:
            self._spawns[number] = children
            self._through_spawn = max(self._through_spawn, number)
        return children

    async def _upload(
        self, calls: Calls, jobs: Iterable[Any] | AsyncIterable[Any], key: str, operation: Operation
    ) -> JournalEntry:
        """Returns the spawn's entry. It enters a generator only if the cluster lacks the spawn."""
        run = self.run
        page_of = partial(build, child_pb2.SpawnChildrenRequest, **run.lease, key=key, upload=next(self._uploads))
        with checking():
            probe = page_of(concurrent=operation.is_concurrent)
        # Reading a list has no effect, and the cluster ignores the pages of a spawn that it has.
        response = child_pb2.SpawnChildrenResponse() if type(jobs) is list else await run.ask(calls, probe)
        if not response.spawn:
            offset = 0
            async for page, is_last in self._pages(self._each(jobs, key)):
                request = page_of(offset=offset, last=is_last, concurrent=operation.is_concurrent)
                request.jobs.extend(page.jobs)
                with counted_from(offset):
                    response = await run.ask(calls, request)
                offset += len(page.jobs)
        return JournalEntry(spawn=response.spawn, children=job_pb2.ChildCounts(total=response.count))

    async def wait(
        self,
        calls: Calls,
        limit: timedelta | float | None,
        fail_fast: bool,
        signal: str | None,
        allow_failures: bool,
        kind: Any,
    ) -> Any:
        if signal == "":
            raise permanent(InvalidField("must not be empty; leave it out to wait for children", field="signal"))
        if signal and not isinstance(signal, str):
            raise permanent(InvalidField("must be a string; wait_any takes several names", field="signal"))
        codec = None
        if kind is not object:
            with checking():
                if not signal:
                    raise InvalidField("is the type of a signal's value, so it needs `signal`", field="kind")
                codec = self.signal_codecs[signal] = result_codec(kind, f"the wait for the signal {signal!r}")
        entry = await self._wait(calls, limit, fail_fast, (signal,) if signal else ())
        if not allow_failures and entry.outcome == child_pb2.JOURNAL_OUTCOME_FAILED:
            error = await self._first_failure(calls, entry)
            self.run.failures.add_failed_wait(error, Identity.of(entry), is_remembered=entry.handled)
            raise error
        return _signal_value(entry, codec) if signal else None

    async def wait_any(
        self, calls: Calls, limit: timedelta | float | None, signals: tuple[str, ...]
    ) -> tuple[str, Any]:
        if not signals or not all(isinstance(name, str) and name for name in signals):
            raise permanent(InvalidField("give one or more names, each as an argument of its own", field="signals"))
        signals = tuple(dict.fromkeys(signals))
        entry = await self._wait(calls, limit, False, signals)
        return entry.signal or signals[0], _signal_value(entry)

    async def sleep(self, calls: Calls, duration: timedelta | float, name: str) -> None:
        with checking():
            length = sleeps.length_of(duration)
        await self._sleeps.sleep(calls, length, name, is_until=False)

    async def sleep_until(self, calls: Calls, end: datetime, name: str) -> None:
        with checking():
            length = sleeps.length_until(end)
        await self._sleeps.sleep(calls, length, name, is_until=True)

    async def patched(self, calls: Calls, name: str) -> bool:
        """Applies rule J8."""
        run, call = self.run, Identity(PATCH, name)
        check_name(name)
        await run.admit(calls)
        if name in self._patches:
            return self._patches[name]
        is_concurrent = bool(run.operations.running)
        applies = run.journal.find(call) is not None or not run.journal.has_entries_ahead(is_concurrent=is_concurrent)
        if applies and await run.look_up(calls, call) is None:
            request = child_pb2.AmendJournalRequest(**run.lease, patch=name, concurrent=is_concurrent)
            applies = (await run.ask(calls, request)).patched
            if applies:
                run.recorded(call)
        return self._patches.setdefault(name, applies)

    async def on_cancel(self, calls: Calls, name: str, cleanup: object) -> None:
        """Applies rule J21."""
        run, request = self.run, child_pb2.SetCleanupRequest(**self.run.lease)
        await run.admit(calls)
        with run.ending_at_errors():
            check_name(name)
            operation = run.operation("cleanup")
        with operation:
            request.name, request.repeat = name, self._cleanups[name]
            self._cleanups[name] += 1
            if await run.look_up(calls, call := Identity(CLEANUP, name, request.repeat)) is None:
                with run.ending_at_errors():
                    if cleanup is not None:
                        JobEncoder(self._namespace).fill(request.cleanup, self._spec_of(cleanup, "cleanup"))
                        run.notes.name_cleanup()
                    await run.ask(calls, request)
                run.recorded(call)

    async def continue_as_new(self, calls: Calls, job: object) -> NoReturn:
        """Applies rule J22."""
        run, following = self.run, job_pb2.Job()
        await run.admit(calls)
        await run.order.catch_up(calls)
        with run.ending_at_errors(), run.operation("wait"):
            JobEncoder(self._namespace).fill(following, self._spec_of(job, "job"))
            if following.handler != self._handler:
                problem = f"is a call of {following.handler}; a flow continues with its own task, {self._handler}"
                raise InvalidField(problem, field="job")
            run.check_return()
            run.refuse_transaction("continue_as_new")
            await run.ask(calls, child_pb2.ContinueAsNewRequest(**run.lease, payload=following.payload))
        run.suspend("continues as new")

    async def _wait(
        self, calls: Calls, limit: timedelta | float | None, fail_fast: bool, signals: tuple[str, ...]
    ) -> JournalEntry:
        """Returns the entry of a wait that is over. Raises Suspended or WaitTimeout."""
        run = self.run
        if any(map(is_sleep_signal, signals)):
            raise permanent(InvalidField(f"{SLEEP_SIGNAL} is reserved for sleeps; choose another name", field="signal"))
        await run.admit(calls)
        await run.order.catch_up(calls)
        awaited = 0 if signals else self._through_spawn, bool(fail_fast), signals
        call = Identity(WAIT, "", repeat := self._waits.get(awaited, 0), *awaited)
        if (entry := run.go_past("wait", None, call)) is None:
            with run.operation("wait"):
                entry = await run.look_up(calls, call) or await self._check_wait(calls, call, limit)
        self._waits[awaited] = repeat + 1
        if entry.outcome == child_pb2.JOURNAL_OUTCOME_TIMED_OUT:
            what = _named(signals) or f"{entry.children.unfinished:,} of {entry.children.total:,} children"
            error = permanent(WaitTimeout(f"The wait for {what} has timed out."))
            run.failures.add_timeout(error, call, is_remembered=entry.handled)
            raise error
        run.failures.supersede(call)
        if not signals and not entry.children.unfinished:
            self._after_spawn = call.through_spawn
        return entry

    async def _check_wait(self, calls: Calls, call: Identity, limit: timedelta | float | None) -> JournalEntry:
        signal, *others = (signals := call.signals) or ("",)
        with checking():
            request = build(child_pb2.CheckWaitRequest, **self.run.lease, signal=signal, other_signals=others)
            if limit is not None:
                # A negative timeout is valid: a handler may compute it from a deadline that has passed by a later run.
                set_duration(request.timeout, 0 if _is_negative(limit) else limit, "timeout")
        request.after_spawn, request.through_spawn = 0 if signals else self._after_spawn, call.through_spawn
        request.fail_fast, request.repeat, request.strict = call.fail_fast, call.repeat, True
        response: child_pb2.CheckWaitResponse = await self.run.ask(calls, request)
        if response.HasField("entry"):
            self.run.recorded(Identity.of(response.entry))
        if response.outcome == child_pb2.WAIT_OUTCOME_SUSPEND:
            await timeouts.refuse_suspension(self.run, calls, Identity(WAIT, signals=signals))
            self.run.suspend(f"waits for {_named(signals) or 'its children'}")
        return response.entry

    async def _first_failure(self, calls: Calls, wait: JournalEntry) -> ChildFailed:
        for spawn in wait.failed_spawns:
            children = self._spawns.get(spawn)
            if children is not None and (error := await children._first_failure(calls)) is not None:
                return error
        return ChildFailed("A child had failed when this wait ended.")

    async def _pages(self, jobs: AsyncIterator[Any]) -> AsyncIterator[tuple[job_pb2.BatchCreateJobsRequest, bool]]:
        """Yields the jobs in pages, each with whether it is the last."""
        batcher = Batcher(self._namespace, max_jobs=PAGE_JOBS, max_bytes=_PAGE_BYTES)
        async for job in jobs:
            with checking():
                full = batcher.add(self._spec_of(job, "jobs"))
            if full is not None:
                yield full, False
        yield batcher.batch, True

    async def _each(self, jobs: Iterable[Any] | AsyncIterable[Any], key: str) -> AsyncIterator[Any]:
        """Yields the jobs of the spawn with this key."""
        try:
            if isinstance(jobs, AsyncIterable):
                async for job in jobs:
                    yield job
            else:
                for job in jobs:
                    yield job
        except (ChildFailed, NoResult):
            # The iterable reads the results of other children, as every run can.
            raise
        except Exception as error:
            self.run.spawn_errors[key] = error
            raise

    def _spec_of(self, job: object, field: str) -> JobSpec:
        if isinstance(job, JobSpec):
            return job
        if not isinstance(job, TaskCall):
            raise InvalidField(f"holds a {type(job).__name__}; give task.prepare(...) or a JobSpec", field=field)
        if job.task._request_id is not None or job.task._sender is not None:
            raise InvalidField("a child has no request_id or sender; the journal prevents duplicates", field=field)
        # A task's prepared call has its application's default namespace. The parent may be in another, and its children
        # must be there too.
        return job.spec if job.spec.namespace == self._namespace else replace(job.spec, namespace=self._namespace)


def _named(signals: tuple[str, ...]) -> str:
    return f"the signal {' or '.join(map(repr, signals))}" if signals else ""


def _signal_value(wait: JournalEntry, codec: "Codec | None" = None) -> Any:
    stored = with_encoding(wait.value, wait.encoding)
    with checking():
        if isinstance(stored, JsonResult) and without_trailer(stored) != stored:
            # The import is lazy because it loads Pydantic, which plain handlers do not need.
            from raftsched.client.tasks.signal_values import decode_typed

            return decode_typed(stored, codec)
        return decoder_of(object)(stored) if codec is None else codec.decode_signal(stored)


def _is_negative(duration: object) -> bool:
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    return isinstance(seconds, int | float) and seconds < 0
