"""One channel to each given node, and unary calls over them that outlive any single node.

Every node accepts every call, so a call goes round-robin over the nodes that answered last time and moves on to the
next when one does not. Which node leads is never of interest here.
"""

import asyncio
import contextlib
import os
import random
import time
import weakref
from collections.abc import Callable, Sequence
from typing import Any

import grpc
import grpc.aio

from raftsched.client.compatibility import ask_any_release
from raftsched.client.errors import (
    ClientClosed,
    DeadlineExceeded,
    DisksNearlyFull,
    ForkedWhileOpen,
    InvalidField,
    OtherEventLoop,
    OutcomeUnknown,
    RaftschedError,
    Unavailable,
    from_rpc,
)
from raftsched.v1.backfill_pb2_grpc import BackfillServiceStub
from raftsched.v1.calendar_pb2_grpc import CalendarServiceStub
from raftsched.v1.cluster_pb2_grpc import ClusterServiceStub
from raftsched.v1.dedup_pb2_grpc import DedupServiceStub
from raftsched.v1.execution_pb2_grpc import ExecutionServiceStub
from raftsched.v1.job_pb2_grpc import JobServiceStub
from raftsched.v1.limit_pb2_grpc import LimitServiceStub
from raftsched.v1.workflow_pb2_grpc import WorkflowServiceStub

# A page of jobs with payloads is larger than gRPC's default of 4 MiB.
MAX_MESSAGE_BYTES = 64 * 1024 * 1024

CHANNEL_OPTIONS: tuple[tuple[str, Any], ...] = (
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
    # A node that restarts should be used again within seconds, not after gRPC's two minutes.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 2000),
    # Retries are made here, over several nodes.
    ("grpc.enable_retries", 0),
    # Clients of one process must not share each other's reconnect backoff.
    ("grpc.use_local_subchannel_pool", 1),
)

_FIRST_BACKOFF_S = 0.05
_LONGEST_BACKOFF_S = 1.0
# One attempt's share of a call's time, doubled by each attempt that got no answer: a node that hangs must not use up
# the whole time, and a cluster that is only slow must not be asked faster than it can answer.
_FIRST_ATTEMPT_S = 3.0
# How long a node that just failed is asked only when all the others have failed too: doubled for one that goes on
# not answering at all, and which is then given little time to prove that it is back.
_SIT_OUT_S = 1.0
_LONGEST_SIT_OUT_S = 30.0
_PROBE_S = 0.5
# More silences than that change nothing; many calls at once soon make thousands, and 2.0**1024 is no number.
_MOST_SILENCES = 10
# Of several nodes' errors: whether the request may have been carried out comes before why it was not, and that before a
# node that does not answer. Any other counts 1.
_TELLS = {"UNAVAILABLE": 0, "NO_QUORUM": 2, "OUTCOME_UNKNOWN": 3}
# How gRPC's own errors begin where a request was never sent.
_NO_CONNECTION = ("failed to connect", "errors resolving", "DNS resolution failed")


# All that are alive, and those that were when this process was forked. With one of them gRPC's thread is missing here,
# and no call is ever answered, nor given up when its time is over.
_channels: weakref.WeakSet[grpc.aio.Channel] = weakref.WeakSet()
_forked_with: list[grpc.aio.Channel] = []
os.register_at_fork(after_in_child=lambda: _forked_with.extend(_channels))


def refuse_after_fork() -> None:
    """Raises ForkedWhileOpen where no call would be answered."""
    if _forked_with:
        raise ForkedWhileOpen


def more_telling(newest: RaftschedError, before: RaftschedError | None, *, mutates: bool = False) -> RaftschedError:
    """Of the errors of two attempts, the one that tells a caller more. `mutates`: the request changes something."""
    if before is None or _tells(newest, mutates) >= _tells(before, mutates):
        return newest
    return before


def _tells(error: RaftschedError, mutates: bool) -> int:
    if mutates and error.reason == DeadlineExceeded.default_reason:
        # That node may carry it out yet.
        return _TELLS[OutcomeUnknown.default_reason]
    return _TELLS.get(error.reason, 1)


def _may_have_arrived(error: RaftschedError) -> bool:
    """Whether the connection broke after there was one: the node may have died between the deed and its answer."""
    return error.reason == Unavailable.default_reason and not error.message.startswith(_NO_CONNECTION)


def error_of(failure: grpc.aio.AioRpcError | RaftschedError, *, mutates: bool) -> RaftschedError:
    """What one attempt came to."""
    error = failure if isinstance(failure, RaftschedError) else from_rpc(failure)
    if mutates and _may_have_arrived(error):
        return OutcomeUnknown(f"{OutcomeUnknown.__doc__} {error.message}", code=error.code)
    return error


def final(error: RaftschedError, before: RaftschedError | None, *, mutates: bool) -> RaftschedError:
    """What to tell of a request whose newest attempt was refused for good. Full disks refuse what has not been carried
    out yet: the attempt before may still be."""
    if before is None or not isinstance(error, DisksNearlyFull):
        return error
    if _tells(before, mutates) < _TELLS[OutcomeUnknown.default_reason]:
        return error
    return OutcomeUnknown(f"{before.message} {error.message}", code=before.code)


def open_channel(
    address: str, credentials: grpc.ChannelCredentials | None, *options: tuple[str, Any]
) -> grpc.aio.Channel:
    """A channel to one node; encrypted when there are credentials. Raises ForkedWhileOpen."""
    refuse_after_fork()
    options = (*CHANNEL_OPTIONS, *options)
    if credentials is None:
        channel = grpc.aio.insecure_channel(address, options=options)
    else:
        channel = grpc.aio.secure_channel(address, credentials, options=options)
    _channels.add(channel)
    return channel


class Stubs:
    """The unary services of one node."""

    __slots__ = ("backfills", "calendars", "channel", "cluster", "dedup", "executions", "jobs", "limits", "workflows")

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self.channel = channel
        self.jobs: Any = JobServiceStub(channel)
        self.executions: Any = ExecutionServiceStub(channel)
        self.cluster: Any = ClusterServiceStub(channel)
        self.calendars: Any = CalendarServiceStub(channel)
        self.workflows: Any = WorkflowServiceStub(channel)
        self.dedup: Any = DedupServiceStub(channel)
        self.limits: Any = LimitServiceStub(channel)
        self.backfills: Any = BackfillServiceStub(channel)


class _Node:
    __slots__ = ("address", "silences", "sits_out_until_s", "stubs")

    def __init__(self, address: str) -> None:
        self.address = address
        self.stubs: Stubs | None = None
        self.sits_out_until_s = 0.0
        # Attempts in a row that it did not answer, up to _MOST_SILENCES.
        self.silences = 0

    def open(self, credentials: grpc.ChannelCredentials | None) -> Stubs:
        if self.stubs is None:
            self.stubs = Stubs(open_channel(self.address, credentials))
        return self.stubs


class ChannelPool:
    """Channels to the nodes at `addresses` ("host:port"), opened when first used, on the running event loop."""

    def __init__(self, addresses: Sequence[str], credentials: grpc.ChannelCredentials | None = None) -> None:
        self._credentials = credentials
        self._nodes = [_Node(address) for address in checked_addresses(addresses)]
        # Processes that start together should not all begin with the same node.
        self._next = random.randrange(len(self._nodes))
        self._loop: asyncio.AbstractEventLoop | None = None
        self._closed = False

    @property
    def addresses(self) -> tuple[str, ...]:
        return tuple(node.address for node in self._nodes)

    def enter_loop(self) -> None:
        """Before each call: channels serve only the event loop that they were opened on. When that has ended, as with
        each asyncio.run, others are opened. Raises OtherEventLoop, ForkedWhileOpen, ClientClosed."""
        if self._closed:
            raise ClientClosed
        refuse_after_fork()
        loop = asyncio.get_running_loop()
        if loop is self._loop:
            return
        if self._loop is not None and self._loop.is_running() and any(node.stubs for node in self._nodes):
            raise OtherEventLoop
        self._loop = loop
        for node in self._nodes:
            node.stubs = None

    async def call(
        self,
        method: Callable[[Stubs], Any],
        request: Any,
        *,
        timeout_s: float,
        address: str | None = None,
        mutates: bool = False,
        before: RaftschedError | None = None,
    ) -> Any:
        """The answer of `method` to `request`, from any node that gives one within `timeout_s`.

        A mutation must carry a request_id, since it is repeated whenever its outcome is unknown. With an `address`,
        only that node is asked. Raises the error of the attempt that tells most, `before` being that of earlier ones.
        What `method` calls may raise a RaftschedError itself, which counts as the node's. `mutates` is for a request
        without a request_id of its own that holds some.
        """
        self.enter_loop()
        deadline_s = time.monotonic() + timeout_s
        attempt_s = _FIRST_ATTEMPT_S
        backoff_s = _FIRST_BACKOFF_S
        attempts = 0
        mutates = mutates or bool(getattr(request, "request_id", ""))
        telling = before
        while True:
            node = self._pick() if address is None else self._named(address)
            asked_s = time.monotonic()
            # One that was silent gets little time, unless it is the only hope.
            patience_s = _PROBE_S if node.silences and node.sits_out_until_s <= asked_s else attempt_s
            within_s = max(min(deadline_s - asked_s, patience_s), 0.001)
            try:
                answer = await self._attempt(node, method, request, within_s)
            except (grpc.aio.AioRpcError, RaftschedError) as failure:
                error = error_of(failure, mutates=mutates)
                if not error.retryable:
                    raise final(error, telling, mutates=mutates) from None
                telling = more_telling(error, telling, mutates=mutates)
                silent = error.code is grpc.StatusCode.DEADLINE_EXCEEDED
                if silent and patience_s == attempt_s:
                    attempt_s *= 2
                node.silences = min(node.silences + 1, _MOST_SILENCES) if silent else 0
            else:
                node.silences = 0
                node.sits_out_until_s = 0.0
                return answer
            attempts += 1
            now_s = time.monotonic()
            node.sits_out_until_s = now_s + min(_SIT_OUT_S * 2**node.silences, _LONGEST_SIT_OUT_S)
            wait_s = 0.0
            # The other nodes are asked at once; only when all have failed is there a reason to wait.
            if address is not None or attempts % len(self._nodes) == 0:
                wait_s = backoff_s * random.uniform(0.5, 1.0)
                backoff_s = min(backoff_s * 2, _LONGEST_BACKOFF_S)
            if now_s + wait_s >= deadline_s:
                raise telling
            await asyncio.sleep(wait_s)

    async def close(self) -> None:
        """Closes every channel; calls that are under way fail with ClientClosed."""
        with contextlib.suppress(RaftschedError):
            self.enter_loop()
        self._closed = True
        for node in self._nodes:
            stubs, node.stubs = node.stubs, None
            if stubs is not None:
                await stubs.channel.close(None)

    async def _attempt(self, node: _Node, method: Callable[[Stubs], Any], request: Any, timeout_s: float) -> Any:
        if self._closed:
            raise ClientClosed
        try:
            return await ask_any_release(method(node.open(self._credentials)), request, timeout_s)
        except asyncio.CancelledError:
            task = asyncio.current_task()
            # Closing a channel cancels its calls; only a cancelled task may end in CancelledError.
            if self._closed and (task is None or not task.cancelling()):
                raise ClientClosed from None
            raise

    def _pick(self) -> _Node:
        """The next node in turn that has not just failed; if all have, the one that failed first."""
        now_s = time.monotonic()
        nodes = self._nodes
        for offset in range(len(nodes)):
            index = (self._next + offset) % len(nodes)
            if nodes[index].sits_out_until_s <= now_s:
                self._next = index + 1
                return nodes[index]
        return min(nodes, key=lambda node: node.sits_out_until_s)

    def _named(self, address: str) -> _Node:
        for node in self._nodes:
            if node.address == address:
                return node
        raise ValueError(f"{address} is not one of {', '.join(self.addresses)}")


def checked_addresses(addresses: Sequence[str]) -> tuple[str, ...]:
    """The addresses without repeats. Raises InvalidField if there is none, or one that is not "host:port"."""
    if isinstance(addresses, str) or not addresses:
        raise InvalidField('must be a sequence of at least one "host:port"', field="addresses")
    for number, address in enumerate(addresses):
        host, _, port = address.rpartition(":") if isinstance(address, str) else ("", "", "")
        if not host or not (port.isascii() and port.isdigit()):
            raise InvalidField(f'{address!r} is not "host:port"', field=f"addresses[{number}]")
    return tuple(dict.fromkeys(addresses))


def checked_timeout(timeout_s: float) -> float:
    """Raises InvalidField for what calls would fail with, one by one, or, as with nan, wait for without an end."""
    if not isinstance(timeout_s, int | float) or not timeout_s >= 0:
        raise InvalidField(f"a number of seconds such as 30.0 is right, not {timeout_s!r}", field="timeout_s")
    return timeout_s
