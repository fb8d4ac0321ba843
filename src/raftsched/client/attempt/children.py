"""`Children`, the handle through which a parent reads and cancels the jobs of one spawn (see `Context.spawn`)."""

from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Sequence
from contextlib import aclosing
from typing import Any, Generic, TypeVar

from raftsched.client.attempt.dedup import BlockingCalls, Calls
from raftsched.client.errors import ChildFailed, InvalidField, NoResult, permanent
from raftsched.client.flows.journal import CANCEL, Identity
from raftsched.client.flows.operations import refuse_in_step
from raftsched.client.flows.run import Run
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.results import decoder_of, with_encoding
from raftsched.client.messages.task_payloads import known_tasks
from raftsched.client.types.values import Child
from raftsched.v1 import child_pb2, job_pb2

R_co = TypeVar("R_co", covariant=True)

_PAGE_SIZE = 1_000
_FAILED_STATES = (job_pb2.JOB_STATE_DEAD_LETTER, job_pb2.JOB_STATE_CANCELLED)
_decode_untyped = decoder_of(object)


class Children(Generic[R_co]):
    """The children of one spawn. `len` gives their number. An async handler uses the methods with the prefix `a`."""

    def __init__(self, run: Run, *, spawn: int, count: int, key: str, results: Sequence[child_pb2.Child]) -> None:
        self._run = run
        self._calls = run.calls
        self._blocking = BlockingCalls(run.calls)
        self._execution_id: int = run.lease["execution_id"]
        self._spawn = spawn
        self._count = count
        self._key = key
        # All the children, if the journal has them. They have then succeeded.
        self._succeeded = results[:] if len(results) == count else None

    def __len__(self) -> int:
        return self._count

    def __repr__(self) -> str:
        return f"<Children execution={self._execution_id} spawn={self._spawn} count={self._count}>"

    def results(self, *, skip_failed: bool = False) -> Iterator[R_co]:
        """Yields the children's results in the order of spawning. Pages are fetched as they are consumed.

        A result has the return type of its task. If this process has no task of the child's handler name, the result is
        decoded as by `Client.get_value`.

        Raises ChildFailed at a failed child, and at an unfinished one if another has failed, unless `skip_failed` is
        set. Otherwise it raises NoResult at an unfinished child.
        """
        if self._succeeded is not None:
            return (self._result_of(child) for child in self._succeeded)
        return self._blocking.iterate(self._results(self._blocking, skip_failed))

    def aresults(self, *, skip_failed: bool = False) -> AsyncIterator[R_co]:
        """The form of `results` for `async for`."""
        return self._results(self._calls, skip_failed)

    def failed(self) -> "FailedChildren":
        """Returns the children that have ended without success so far. The value is false if there are none."""
        return self._blocking.wait(self._failed(self._blocking))

    async def afailed(self) -> "FailedChildren":
        """The awaitable form of `failed`."""
        return await self._failed(self._calls)

    def cancel(self) -> None:
        """Cancels the unfinished children and their descendants. This spawn can then no longer fail its parent."""
        self._blocking.wait(self._cancel(self._blocking))

    async def acancel(self) -> None:
        """The awaitable form of `cancel`."""
        await self._cancel(self._calls)

    async def _results(self, calls: Calls, skip_failed: bool) -> AsyncIterator[Any]:
        ended = 0
        async for child in self._list(calls, with_results=True):
            if child.state == job_pb2.JOB_STATE_SUCCEEDED:
                yield self._result_of(child)
            elif child.state not in _FAILED_STATES:
                break
            elif not skip_failed:
                cause = await self._first_failure(calls) if child.state == job_pb2.JOB_STATE_CANCELLED else None
                raise cause or self._error_for(child)
            ended += 1
        # The list is also short while the cluster is still creating the jobs of a large spawn.
        if ended < self._count:
            if not skip_failed and (error := await self._first_failure(calls)) is not None:
                raise error
            raise permanent(NoResult(f"Child {ended} is unfinished: wait for all children before reading results."))

    def _result_of(self, child: child_pb2.Child) -> Any:
        task = known_tasks.get(child.handler)
        decode = _decode_untyped if task is None else task.decode_result
        try:
            return decode(with_encoding(child.result, child.encoding))
        except InvalidField as error:
            self._run.end_unreadable(f"the result of child {child.position} (job {child.job_id})", error)

    async def _first_failure(self, calls: Calls) -> ChildFailed | None:
        """Prefers a dead letter, because an earlier run may have cancelled the other children after this error."""
        first = None
        async with aclosing(self._list(calls, failed_only=True)) as failed:
            async for child in failed:
                if child.state == job_pb2.JOB_STATE_DEAD_LETTER:
                    return self._error_for(child)
                first = first or child
        return None if first is None else self._error_for(first)

    def _error_for(self, child: child_pb2.Child) -> ChildFailed:
        error = ChildFailed(
            f"Child {child.position} ({child.handler}, job {child.job_id}) has failed: {child.error}",
            metadata={"job_id": str(child.job_id), "error_class": child.error_class},
        )
        self._run.failures.add_child(error, self._spawn)
        return error

    async def _failed(self, calls: Calls) -> "FailedChildren":
        if self._succeeded is not None:
            return FailedChildren(self, 0)
        return FailedChildren(self, (await self._page(calls, page_size=1)).counts.failed)

    async def _cancel(self, calls: Calls) -> None:
        run = self._run
        # This raises in a `finally` block around a wait, which would otherwise cancel the awaited children.
        await run.admit(calls)
        refuse_in_step("cancel")
        run.failures.begin_call()
        if await run.look_up(calls, call := Identity(CANCEL, self._key)) is None:
            await run.ask(calls, child_pb2.CancelChildrenRequest(**run.lease, spawn=self._spawn))
            run.recorded(call)

    async def _list(self, calls: Calls, **fields: Any) -> AsyncGenerator[child_pb2.Child, None]:
        if self._succeeded is not None:
            for child in () if fields.get("failed_only") else self._succeeded:
                yield child
            return
        token = ""
        while True:
            page = await self._page(calls, page_size=_PAGE_SIZE, page_token=token, **fields)
            for child in page.children:
                yield child
            if not (token := page.next_page_token):
                return

    async def _page(self, calls: Calls, **fields: Any) -> child_pb2.ListChildrenResponse:
        request = child_pb2.ListChildrenRequest(execution_id=self._execution_id, spawn=self._spawn, **fields)
        page: child_pb2.ListChildrenResponse = await self._run.ask(calls, request)
        return page


class FailedChildren:
    """The failed children of a spawn. `len` gives their number when `Children.failed` was called.

    `for` and `async for` yield each as a Child, with its error. Pages are fetched as they are consumed.
    """

    def __init__(self, children: Children[Any], count: int) -> None:
        self._children = children
        self._count = count

    def __len__(self) -> int:
        return self._count

    def __repr__(self) -> str:
        return f"<FailedChildren {self._count} of {len(self._children)}>"

    def __iter__(self) -> Iterator[Child]:
        blocking = self._children._blocking
        return blocking.iterate(self._list(blocking))

    def __aiter__(self) -> AsyncIterator[Child]:
        return self._list(self._children._calls)

    async def _list(self, calls: Calls) -> AsyncIterator[Child]:
        if self._count:
            async for child in self._children._list(calls, failed_only=True):
                yield from_message(Child, child)
