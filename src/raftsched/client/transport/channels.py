"""One channel to each given node, and unary calls over them that outlive any single node.

Every node accepts every call, so a call goes round-robin over the nodes that answered last time and moves on to the
next when one does not. The client never needs to know the leader.
"""

import asyncio
import contextlib
import logging
import random
import time
from collections.abc import Sequence
from functools import partial

import grpc
import grpc.aio

from raftsched.client import tracing
from raftsched.client.errors import (
    ClientClosed,
    DeadlineExceeded,
    DisksNearlyFull,
    InvalidField,
    OtherEventLoop,
    OutcomeUnknown,
    RaftschedError,
    Unavailable,
    from_rpc,
)
from raftsched.client.transport import stand_in
from raftsched.client.transport.caller import caller_metadata
from raftsched.client.transport.compatibility import ask_any_release
from raftsched.client.transport.host import check_host, note_channel
from raftsched.client.transport.network import CHANNEL_OPTIONS, explained, in_time, no_node_answers, was_never_sent
from raftsched.client.transport.stubs import Answer, Method, Request, Stubs
from raftsched.client.transport.tls import NO_TLS, TlsFiles, chosen_credentials
from raftsched.client.transport.token import TokenSource

logger = logging.getLogger("raftsched.client.channels")

_FIRST_BACKOFF_S = 0.05
_LONGEST_BACKOFF_S = 1.0
# One attempt's share of a call's time, doubled by each attempt that got no answer: a node that hangs must not use up
# the whole time, and a cluster that is only slow must not be asked faster than it can answer.
_FIRST_ATTEMPT_S = 3.0
_LAST_ATTEMPT_S = 1.0
# How long a node that just failed is asked only when all the others have failed too: doubled for one that goes on
# not answering at all, and which is then given little time to prove that it is back.
_SIT_OUT_S = 1.0
_LONGEST_SIT_OUT_S = 30.0
_PROBE_S = 0.5
# Silences are counted up to this number: many calls at once soon make thousands, and 2.0**1024 is no number.
_MOST_SILENCES = 10
# A connection that has answered no call for so long is replaced when a call on it times out.
_SUSPECT_AFTER_S = 1.0
# A call that gets no connection says so in the log after this time. It keeps trying, since the nodes may be restarting.
_WARN_AFTER_S = 1.0
# Ranks the errors of several nodes. A request that may have been carried out matters most, and a node that does not
# answer least. Any other reason counts 1.
_TELLS = {"UNAVAILABLE": 0, "NO_QUORUM": 2, "OUTCOME_UNKNOWN": 3}


def more_telling(newest: RaftschedError, before: RaftschedError | None, *, mutates: bool = False) -> RaftschedError:
    """The more informative of two attempts' errors. `mutates`: the request changes something."""
    if before is None or _tells(newest, mutates) >= _tells(before, mutates):
        return newest
    return before


def _tells(error: RaftschedError, mutates: bool) -> int:
    if mutates and error.reason == DeadlineExceeded.default_reason:
        # That node may carry it out yet.
        return _TELLS[OutcomeUnknown.default_reason]
    return _TELLS.get(error.reason, 1)


def _may_have_arrived(error: RaftschedError) -> bool:
    """Whether the connection broke after there was one: the node may have died between the change and its answer."""
    return error.reason == Unavailable.default_reason and not was_never_sent(error)


def error_of(failure: grpc.aio.AioRpcError | RaftschedError, *, mutates: bool) -> RaftschedError:
    """The typed error of one attempt."""
    error = failure if isinstance(failure, RaftschedError) else explained(from_rpc(failure))
    if mutates and _may_have_arrived(error):
        return OutcomeUnknown(f"{OutcomeUnknown.__doc__} {error.message}", code=error.code)
    return error


def final(error: RaftschedError, before: RaftschedError | None, *, mutates: bool) -> RaftschedError:
    """The error to raise when the newest attempt was refused for good. A refusal for full disks proves nothing about
    an earlier attempt, which may still be carried out."""
    if before is None or not isinstance(error, DisksNearlyFull):
        return error
    if _tells(before, mutates) < _TELLS[OutcomeUnknown.default_reason]:
        return error
    return OutcomeUnknown(f"{before.message} {error.message}", code=before.code)


def open_channel(address: str, credentials: grpc.ChannelCredentials | None) -> grpc.aio.Channel:
    """A channel to one node; encrypted when there are credentials. Raises ForkedWhileOpen."""
    check_host()
    if stand_in.current is not None:
        return stand_in.current.open_channel()
    if credentials is None or credentials is NO_TLS:
        channel = grpc.aio.insecure_channel(address, options=CHANNEL_OPTIONS)
    else:
        channel = grpc.aio.secure_channel(address, credentials, options=CHANNEL_OPTIONS)
    note_channel(channel)
    return channel


class _Connection:
    """A channel, and the evidence on whether it still leads to a node."""

    __slots__ = ("answered_s", "calls", "stubs", "unanswered_since_s")

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self.stubs = Stubs(channel)
        # Calls under way.
        self.calls = 0
        self.answered_s = time.monotonic()
        # The start of the first call that timed out since the last answer.
        self.unanswered_since_s: float | None = None

    def answered(self) -> None:
        self.answered_s = time.monotonic()
        self.unanswered_since_s = None

    def is_silent_since(self, since_s: float) -> bool:
        """False while it still connects: gRPC has a timeout of its own for that."""
        return self.answered_s <= since_s and self.stubs.channel.get_state() is grpc.ChannelConnectivity.READY


class _Node:
    __slots__ = ("address", "connection", "silences", "sits_out_until_s")

    def __init__(self, address: str) -> None:
        self.address = address
        self.connection: _Connection | None = None
        self.sits_out_until_s = 0.0
        # Attempts in a row that it did not answer, up to _MOST_SILENCES.
        self.silences = 0

    def open(self, credentials: grpc.ChannelCredentials | None) -> _Connection:
        if self.connection is None:
            self.connection = _Connection(open_channel(self.address, credentials))
        return self.connection

    def failed(self, *, silent: bool) -> None:
        self.silences = min(self.silences + 1, _MOST_SILENCES) if silent else 0
        self.sits_out_until_s = time.monotonic() + min(_SIT_OUT_S * 2**self.silences, _LONGEST_SIT_OUT_S)


class ChannelPool:
    """Channels to the nodes at `addresses` ("host:port"), opened when first used, on the running event loop."""

    def __init__(
        self,
        addresses: Sequence[str],
        credentials: grpc.ChannelCredentials | None = None,
        caller: str | None = None,
        token: str | None = None,
    ) -> None:
        self._credentials = chosen_credentials(credentials)
        self._files = self._credentials if isinstance(self._credentials, TlsFiles) else None
        self._metadata = caller_metadata(caller)
        self._token = TokenSource(token)
        self._nodes = [_Node(address) for address in checked_addresses(addresses)]
        # Processes that start together should not all begin with the same node.
        self._next = random.randrange(len(self._nodes))
        self._loop: asyncio.AbstractEventLoop | None = None
        self._stand_in = stand_in.current
        self._closed = False
        # Connections that were replaced; each is closed after its last call.
        self._replaced: set[_Connection] = set()
        # The duration of recent slow answers. It lengthens attempts on a slow line.
        self._answer_s = 0.0
        # Whether the log tells of the present outage.
        self._has_warned = False

    @property
    def addresses(self) -> tuple[str, ...]:
        return tuple(node.address for node in self._nodes)

    def enter_loop(self) -> None:
        """Before each call: channels serve only the event loop that they were opened on. When that has ended, as with
        each asyncio.run, others are opened. Raises OtherEventLoop, ForkedWhileOpen, ClientClosed."""
        if self._closed:
            raise ClientClosed
        check_host()
        if self._stand_in is not stand_in.current:
            self._stand_in = stand_in.current
            for node in self._nodes:
                self._replace(node)
        loop = asyncio.get_running_loop()
        if loop is self._loop:
            return
        if self._loop is not None and self._loop.is_running() and any(node.connection for node in self._nodes):
            raise OtherEventLoop
        self._loop = loop
        for node in self._nodes:
            node.connection = None
        self._replaced.clear()

    async def call(
        self,
        method: Method[Request, Answer],
        request: Request,
        *,
        timeout_s: float,
        address: str | None = None,
        mutates: bool = False,
        before: RaftschedError | None = None,
        work_s: float = 0.0,
    ) -> Answer:
        """The answer of `method` to `request`, from any node that gives one within `timeout_s`.

        A mutation must carry a request_id, since it is repeated whenever its outcome is unknown. With an `address`,
        only that node is asked. Raises the error of the attempt that tells most, `before` being that of earlier ones.
        A RaftschedError that `method` raises by itself counts as the node's. `mutates` is for a request
        without a request_id of its own that holds some. `work_s` lengthens the attempts of a large request.
        """
        self.enter_loop()
        began_s = time.monotonic()
        deadline_s = began_s + timeout_s
        attempt_s = max(_FIRST_ATTEMPT_S + work_s, 2 * self._answer_s)
        backoff_s = _FIRST_BACKOFF_S
        attempts = 0
        mutates = mutates or bool(getattr(request, "request_id", ""))
        telling = before
        while True:
            node = self._pick() if address is None else self._named(address)
            asked_s = time.monotonic()
            # A node that was silent gets little time, unless it is the only hope.
            is_probe = node.silences and node.sits_out_until_s <= asked_s
            patience_s = max(_PROBE_S, 2 * self._answer_s) if is_probe else attempt_s
            within_s = max(min(deadline_s - asked_s, patience_s), 0.001)
            try:
                answer = await self._attempt(node, method, request, within_s)
            except (grpc.aio.AioRpcError, RaftschedError) as failure:
                error = error_of(failure, mutates=mutates)
                if not error.retryable:
                    raise final(error, telling, mutates=mutates) from None
                telling = more_telling(error, telling, mutates=mutates)
                silent = error.code is grpc.StatusCode.DEADLINE_EXCEEDED
                if silent and not is_probe:
                    attempt_s = _longer(attempt_s, deadline_s - time.monotonic())
                node.failed(silent=silent)
            else:
                self._answered(node, time.monotonic() - asked_s)
                return answer
            attempts += 1
            now_s = time.monotonic()
            wait_s = 0.0
            # The other nodes are asked at once; only when all have failed is there a reason to wait.
            if address is not None or attempts % len(self._nodes) == 0:
                wait_s = backoff_s * random.uniform(0.5, 1.0)
                backoff_s = min(backoff_s * 2, _LONGEST_BACKOFF_S)
            if now_s + wait_s >= deadline_s:
                asked = self.addresses if address is None else (address,)
                raise no_node_answers(asked, telling) if was_never_sent(telling) else telling
            if wait_s and address is None and not self._has_warned and was_never_sent(telling):
                if now_s < began_s + _WARN_AFTER_S:
                    wait_s = min(wait_s, began_s + _WARN_AFTER_S - now_s)
                else:
                    self._warn(deadline_s - now_s)
            await asyncio.sleep(wait_s)

    async def close(self) -> None:
        """Closes every channel; calls that are under way fail with ClientClosed."""
        with contextlib.suppress(RaftschedError):
            self.enter_loop()
        self._closed = True
        for node in self._nodes:
            self._replace(node)
        while self._replaced:
            await self._replaced.pop().stubs.channel.close(None)

    async def disconnect(self) -> None:
        """Closes each channel after its last call. The next call connects anew."""
        for node in self._nodes:
            self._replace(node)
        await self._close_unused()

    def _answered(self, node: _Node, took_s: float) -> None:
        node.silences = 0
        node.sits_out_until_s = 0.0
        self._answer_s = max(took_s, self._answer_s / 2)
        self._has_warned = False

    def _warn(self, left_s: float) -> None:
        self._has_warned = True
        logger.warning("no node answers at %s; trying for another %.0f s", ", ".join(self.addresses), left_s)

    async def _attempt(
        self, node: _Node, method: Method[Request, Answer], request: Request, timeout_s: float
    ) -> Answer:
        if self._closed:
            raise ClientClosed
        if self._files is not None:
            self._follow_files(self._files)
        connection = node.open(self._credentials)
        connection.calls += 1
        asked_s = time.monotonic()
        metadata = (*self._metadata, *self._token.metadata(), *tracing.trace_headers().items())
        rpc = partial(method(connection.stubs), metadata=metadata)
        try:
            answer = await in_time(ask_any_release(rpc, request, timeout_s), timeout_s)
        except grpc.aio.AioRpcError as failure:
            if failure.code() is not grpc.StatusCode.DEADLINE_EXCEEDED:
                connection.answered()
            elif connection is node.connection:
                self._timed_out(connection, asked_s)
            raise
        except asyncio.CancelledError:
            task = asyncio.current_task()
            # Closing a channel cancels its calls; only a cancelled task may end in CancelledError.
            if self._closed and (task is None or not task.cancelling()):
                raise ClientClosed from None
            raise
        else:
            connection.answered()
            return answer
        finally:
            connection.calls -= 1
            await self._close_unused()

    def _follow_files(self, files: TlsFiles) -> None:
        """Replaces the channels after a renewal: gRPC would connect again with their old credentials."""
        if (current := files.current()) is not self._credentials:
            self._credentials = current
            for node in self._nodes:
                self._replace(node)

    def _timed_out(self, connection: _Connection, asked_s: float) -> None:
        """Replaces a silent connection. Idle ones go with it: a firewall that forgot one has forgotten them all."""
        if not connection.is_silent_since(asked_s):
            return
        if connection.unanswered_since_s is None:
            connection.unanswered_since_s = asked_s
        since_s = connection.unanswered_since_s
        if time.monotonic() - since_s >= _SUSPECT_AFTER_S:
            for node in self._nodes:
                if node.connection is not None and node.connection.is_silent_since(since_s):
                    self._replace(node)

    def _replace(self, node: _Node) -> None:
        if node.connection is not None:
            self._replaced.add(node.connection)
            node.connection = None

    async def _close_unused(self) -> None:
        for connection in [connection for connection in self._replaced if not connection.calls]:
            self._replaced.discard(connection)
            await connection.stubs.channel.close(None)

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


def _longer(attempt_s: float, left_s: float) -> float:
    """The time for the attempt after a silent one: twice as much, or nearly all that is left if only a shorter attempt
    could follow. On a slow line one long attempt gets through where two short ones fail."""
    return 2 * attempt_s if left_s >= 4 * attempt_s else max(2 * attempt_s, left_s - _LAST_ATTEMPT_S)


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
    """Raises InvalidField for a setting that would make every call fail or, like nan, wait without end."""
    if not isinstance(timeout_s, int | float) or not timeout_s >= 0:
        raise InvalidField(f"must be a number of seconds such as 30.0, not {timeout_s!r}", field="timeout_s")
    return timeout_s
