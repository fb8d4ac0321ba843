"""`Children`, the handle through which a parent reads and cancels the jobs of one spawn (see `Context.spawn`)."""

from collections.abc import AsyncIterator, Iterator
from functools import partial
from typing import Any, Generic, TypeVar

from google.protobuf.message import Message

from raftsched.client.async_client import Client
from raftsched.client.dedup import BlockingCalls, Calls
from raftsched.client.errors import ChildFailed, DisksNearlyFull, NoResult, RaftschedError, is_refusal, permanent
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.results import decoder_of, with_encoding
from raftsched.client.messages.task_payloads import known_tasks
from raftsched.client.notes import Notes
from raftsched.client.outcomes import Snooze
from raftsched.client.values import Child
from raftsched.v1 import child_pb2, job_pb2

R_co = TypeVar("R_co", covariant=True)

_PAGE_SIZE = 1_000
_FULL_DISKS_SNOOZE_S = 30
_FAILED_STATES = (job_pb2.JOB_STATE_DEAD_LETTER, job_pb2.JOB_STATE_CANCELLED)
_decode_untyped = decoder_of(object)


class Children(Generic[R_co]):
    """The children of one spawn. `len` gives their number. An async handler uses the methods that end in `_async`."""

    def __init__(self, calls: Calls, notes: Notes, *, execution_id: int, token: int, spawn: int, count: int) -> None:
        self._calls = calls
        self._notes = notes
        self._blocking = BlockingCalls(calls)
        self._execution_id = execution_id
        self._token = token
        self._spawn = spawn
        self._count = count

    def __len__(self) -> int:
        return self._count

    def __repr__(self) -> str:
        return f"<Children execution={self._execution_id} spawn={self._spawn} count={self._count}>"

    def results(self, *, skip_failed: bool = False) -> Iterator[R_co]:
        """Yields the children's results in the order of spawning. Pages are fetched as they are consumed.

        A result has the return type of its task. If this process has no task of the child's handler name, the result is
        decoded as by `Client.get_value`.

        Raises ChildFailed at a failed child, unless `skip_failed` is set, and NoResult at an unfinished child.
        """
        return self._blocking.iterate(self._results(self._blocking, skip_failed))

    def results_async(self, *, skip_failed: bool = False) -> AsyncIterator[R_co]:
        """The form of `results` for `async for`."""
        return self._results(self._calls, skip_failed)

    def failed(self) -> "FailedChildren":
        """Returns the children that have ended without success so far. The value is false if there are none."""
        return self._blocking.wait(self._failed(self._blocking))

    async def failed_async(self) -> "FailedChildren":
        """The awaitable form of `failed`."""
        return await self._failed(self._calls)

    def cancel(self) -> None:
        """Cancels the unfinished children and their descendants. This spawn can then no longer fail its parent."""
        self._blocking.wait(self._cancel(self._blocking))

    async def cancel_async(self) -> None:
        """The awaitable form of `cancel`."""
        await self._cancel(self._calls)

    async def _results(self, calls: Calls, skip_failed: bool) -> AsyncIterator[Any]:
        ended = 0
        async for child in self._list(calls, with_results=True):
            if child.state == job_pb2.JOB_STATE_SUCCEEDED:
                task = known_tasks.get(child.handler)
                decode = _decode_untyped if task is None else task.decode_result
                yield decode(with_encoding(child.result, child.encoding))
            elif child.state not in _FAILED_STATES:
                break
            elif not skip_failed:
                raise ChildFailed(
                    f"Child {child.position} ({child.handler}, job {child.job_id}) has failed: {child.error}",
                    metadata={"job_id": str(child.job_id), "error_class": child.error_class},
                )
            ended += 1
        # The list is also short while the cluster is still creating the jobs of a large spawn.
        if ended < self._count:
            raise permanent(NoResult(f"Child {ended} is unfinished: wait for all children before reading results."))

    async def _failed(self, calls: Calls) -> "FailedChildren":
        return FailedChildren(self, (await self._page(calls, page_size=1)).counts.failed)

    async def _cancel(self, calls: Calls) -> None:
        # A `finally` block around a wait would otherwise cancel the children that the wait is for.
        self._notes.raise_if_suspended()
        request = child_pb2.CancelChildrenRequest(execution_id=self._execution_id, token=self._token, spawn=self._spawn)
        await call_child_service(calls, request)

    async def _list(self, calls: Calls, **fields: Any) -> AsyncIterator[child_pb2.Child]:
        token = ""
        while True:
            page = await self._page(calls, page_size=_PAGE_SIZE, page_token=token, **fields)
            for child in page.children:
                yield child
            if not (token := page.next_page_token):
                return

    async def _page(self, calls: Calls, **fields: Any) -> child_pb2.ListChildrenResponse:
        request = child_pb2.ListChildrenRequest(execution_id=self._execution_id, spawn=self._spawn, **fields)
        page: child_pb2.ListChildrenResponse = await call_child_service(calls, request)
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


async def call_child_service(calls: Calls, request: Message) -> Any:
    """Calls the method of ChildService that takes this request. A refusal fails the execution permanently."""
    try:
        return await calls.ask(partial(_send, request))
    except DisksNearlyFull as error:
        # The parent is accepted work, so it must not use up its attempts until an operator has freed space.
        raise Snooze(_FULL_DISKS_SNOOZE_S, str(error)) from error
    except RaftschedError as error:
        error.permanent = is_refusal(error)
        raise


async def _send(request: Message, client: Client) -> Any:
    if isinstance(request, child_pb2.ListChildrenRequest):
        # The same client has made the handler's spawns and waits, so the read sees all that they have seen.
        request.read.CopyFrom(client._read(False))
    method = type(request).__name__.removesuffix("Request")
    return await client._call(lambda stubs: getattr(stubs.children, method), request)
