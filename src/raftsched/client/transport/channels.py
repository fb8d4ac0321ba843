"""The client's connection pool: one gRPC channel per node, and unary calls that fail over between nodes.

Every node accepts every call, so the client never needs to know the leader. Calls go round-robin over the healthy
nodes, and a failed attempt is retried on the next node until the call's timeout.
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
from raftsched.client.transport.compatibility import call_any_release
from raftsched.client.transport.host import check_host, note_channel
from raftsched.client.transport.network import (
    CHANNEL_OPTIONS,
    enforce_timeout,
    translate_proxy_error,
    unreachable_error,
    was_never_sent,
)
from raftsched.client.transport.stubs import Method, Request, Response, Stubs
from raftsched.client.transport.tls import NO_TLS, TlsFiles, chosen_credentials
from raftsched.client.transport.token import TokenSource

logger = logging.getLogger("raftsched.client.channels")

_FIRST_BACKOFF_S = 0.05
_MAX_BACKOFF_S = 1.0
# The timeout of a call's first attempt. It doubles after each attempt that times out. A hung node must not use up the
# whole call timeout, and a cluster that is merely slow must not be flooded with retries.
_FIRST_ATTEMPT_S = 3.0
# When an attempt gets nearly all of the call's remaining time (see `_next_attempt_timeout_s`), this much is reserved
# for one more attempt.
_LAST_ATTEMPT_S = 1.0
# After a failure, a node is used only as a last resort for this cooldown. The cooldown doubles with each consecutive
# timeout. When it is over, a node that timed out first gets a short probe attempt of `_PROBE_S`.
_COOLDOWN_S = 1.0
_MAX_COOLDOWN_S = 30.0
_PROBE_S = 0.5
# The cap on the count of consecutive timeouts, which is the exponent of the cooldown. Concurrent calls can produce
# thousands, and 2.0**1024 overflows.
_MAX_TIMEOUTS = 10
# A connection is replaced when a call on it times out and its calls have had no response for this long.
_REPLACE_AFTER_S = 1.0
# A call that cannot connect logs a warning after this time. It keeps trying, because the nodes may be restarting.
_WARN_AFTER_S = 1.0
# Ranks the errors of a call's attempts by how informative they are. An unknown outcome ranks highest, because the
# change may have been applied, and an unreachable node lowest. Any other reason has rank 1.
_RANKS = {"UNAVAILABLE": 0, "NO_QUORUM": 2, "OUTCOME_UNKNOWN": 3}


def more_informative(newest: RaftschedError, before: RaftschedError | None, *, mutates: bool = False) -> RaftschedError:
    """Returns the more informative of two attempts' errors, or `newest` on a tie. `mutates` is set for a write."""
    if before is None or _rank(newest, mutates) >= _rank(before, mutates):
        return newest
    return before


def _rank(error: RaftschedError, mutates: bool) -> int:
    if mutates and error.reason == DeadlineExceeded.default_reason:
        # A change that timed out ranks like OutcomeUnknown, because the node may still apply it.
        return _RANKS[OutcomeUnknown.default_reason]
    return _RANKS.get(error.reason, 1)


def _may_have_arrived(error: RaftschedError) -> bool:
    """Whether an established connection broke. The node may then have applied the change and died before responding."""
    return error.reason == Unavailable.default_reason and not was_never_sent(error)


def error_of(failure: grpc.aio.AioRpcError | RaftschedError, *, mutates: bool) -> RaftschedError:
    """Returns the exception for one failed attempt. A write whose connection broke becomes OutcomeUnknown."""
    error = failure if isinstance(failure, RaftschedError) else translate_proxy_error(from_rpc(failure))
    if mutates and _may_have_arrived(error):
        return OutcomeUnknown(f"{OutcomeUnknown.__doc__} {error.message}", code=error.code)
    return error


def final_error(error: RaftschedError, before: RaftschedError | None, *, mutates: bool) -> RaftschedError:
    """Returns the error to raise when the latest attempt failed with the non-retryable `error`.

    That is normally `error` itself. But a node rejects a call with DisksNearlyFull regardless of whether an earlier
    attempt was applied. If that attempt's outcome is unknown (`before`), the result is therefore OutcomeUnknown.
    """
    if before is None or not isinstance(error, DisksNearlyFull):
        return error
    if _rank(before, mutates) < _RANKS[OutcomeUnknown.default_reason]:
        return error
    return OutcomeUnknown(f"{before.message} {error.message}", code=before.code)


def open_channel(address: str, credentials: grpc.ChannelCredentials | None) -> grpc.aio.Channel:
    """Opens a channel to one node, with TLS if there are credentials. Raises ForkedWhileOpen."""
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
    """A gRPC channel, with the timestamps that show whether its connection is still alive."""

    __slots__ = ("calls", "last_response_s", "stubs", "timing_out_since_s")

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self.stubs = Stubs(channel)
        # The number of calls in flight. A replaced connection is closed when this reaches 0.
        self.calls = 0
        # When a call last ended other than by a timeout; initially, when the channel was opened.
        self.last_response_s = time.monotonic()
        # The start of the first call that timed out since then; None if no call has.
        self.timing_out_since_s: float | None = None

    def note_response(self) -> None:
        self.last_response_s = time.monotonic()
        self.timing_out_since_s = None

    def is_silent_since(self, since_s: float) -> bool:
        """Whether the channel is connected but has had no response since `since_s`.

        A channel that is still connecting does not count, because gRPC times that out by itself.
        """
        return self.last_response_s <= since_s and self.stubs.channel.get_state() is grpc.ChannelConnectivity.READY


class _Node:
    """One node's address, current connection and failure history. `connection` is None until a call needs it."""

    __slots__ = ("address", "connection", "cooldown_until_s", "timeouts")

    def __init__(self, address: str) -> None:
        self.address = address
        self.connection: _Connection | None = None
        # Until this monotonic time, the node is picked only if all other nodes are cooling down too.
        self.cooldown_until_s = 0.0
        # The number of consecutive attempts that timed out, up to _MAX_TIMEOUTS.
        self.timeouts = 0

    def open(self, credentials: grpc.ChannelCredentials | None) -> _Connection:
        if self.connection is None:
            self.connection = _Connection(open_channel(self.address, credentials))
        return self.connection

    def failed(self, *, timed_out: bool) -> None:
        self.timeouts = min(self.timeouts + 1, _MAX_TIMEOUTS) if timed_out else 0
        self.cooldown_until_s = time.monotonic() + min(_COOLDOWN_S * 2**self.timeouts, _MAX_COOLDOWN_S)


class ChannelPool:
    """Channels to the nodes at `addresses` ("host:port"), each opened on first use.

    The pool belongs to one event loop at a time (see `enter_loop`), and only that loop changes it.

    Invariant: each connection is either the current one of its node or in `_replaced`. Replacing a connection never
    interrupts its calls in flight; only `close` does that.
    """

    def __init__(
        self,
        addresses: Sequence[str],
        credentials: grpc.ChannelCredentials | None = None,
        caller: str | None = None,
        token: str | None = None,
    ) -> None:
        self._credentials = chosen_credentials(credentials)
        # Set if the credentials come from files. `_credentials` then follows their current content.
        self._files = self._credentials if isinstance(self._credentials, TlsFiles) else None
        self._metadata = caller_metadata(caller)
        self._token = TokenSource(token)
        self._nodes = [_Node(address) for address in checked_addresses(addresses)]
        # The round-robin cursor. It starts at random, so that processes that start together do not all pick the same
        # node.
        self._next = random.randrange(len(self._nodes))
        self._loop: asyncio.AbstractEventLoop | None = None
        # The in-process test cluster that the open channels lead to; None for real nodes.
        self._stand_in = stand_in.current
        self._closed = False
        # Connections that take no new calls. Each is closed after its last call.
        self._replaced: set[_Connection] = set()
        # A decaying maximum of recent response times. Attempts get at least twice this, which helps on slow networks.
        self._response_time_s = 0.0
        # Whether the current outage has been logged.
        self._has_warned = False

    @property
    def addresses(self) -> tuple[str, ...]:
        return tuple(node.address for node in self._nodes)

    def enter_loop(self) -> None:
        """Binds the pool to the running event loop. It is called before each call.

        A channel works only on the loop that opened it. If that loop has ended, as after each `asyncio.run`, the
        channels are dropped and opened again. Raises OtherEventLoop if it is still running, and ForkedWhileOpen or
        ClientClosed.
        """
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
        method: Method[Request, Response],
        request: Request,
        *,
        timeout_s: float,
        address: str | None = None,
        mutates: bool = False,
        before: RaftschedError | None = None,
        work_s: float = 0.0,
    ) -> Response:
        """Calls `method` on one node after another, and returns the first response within `timeout_s`.

        A write must carry a request_id, because it is repeated whenever its outcome is unknown. A RaftschedError that
        `method` itself raises is treated like the node's error. When the time is up, the most informative error of all
        attempts is raised.

        Args:
            address: Use only this node.
            mutates: Treat the request as a write although it has no request_id, as with a bulk request whose parts have
                their own.
            before: The error of earlier attempts at the same request, made outside this call.
            work_s: Extra time for each attempt, for a large request.
        """
        self.enter_loop()
        began_s = time.monotonic()
        deadline_s = began_s + timeout_s
        attempt_s = max(_FIRST_ATTEMPT_S + work_s, 2 * self._response_time_s)
        backoff_s = _FIRST_BACKOFF_S
        attempts = 0
        mutates = mutates or bool(getattr(request, "request_id", ""))
        best_error = before
        while True:
            node = self._pick() if address is None else self._named(address)
            sent_s = time.monotonic()
            # A node that timed out before gets only a short probe. If it is picked during its cooldown, it is the last
            # resort and gets the full time.
            is_probe = node.timeouts and node.cooldown_until_s <= sent_s
            limit_s = max(_PROBE_S, 2 * self._response_time_s) if is_probe else attempt_s
            within_s = max(min(deadline_s - sent_s, limit_s), 0.001)
            try:
                response = await self._attempt(node, method, request, within_s)
            except (grpc.aio.AioRpcError, RaftschedError) as failure:
                error = error_of(failure, mutates=mutates)
                if not error.retryable:
                    raise final_error(error, best_error, mutates=mutates) from None
                best_error = more_informative(error, best_error, mutates=mutates)
                timed_out = error.code is grpc.StatusCode.DEADLINE_EXCEEDED
                if timed_out and not is_probe:
                    attempt_s = _next_attempt_timeout_s(attempt_s, deadline_s - time.monotonic())
                node.failed(timed_out=timed_out)
            else:
                self._note_success(node, time.monotonic() - sent_s)
                return response
            attempts += 1
            now_s = time.monotonic()
            wait_s = 0.0
            # Fail over to the next node immediately, and back off only after a whole round has failed.
            if address is not None or attempts % len(self._nodes) == 0:
                wait_s = backoff_s * random.uniform(0.5, 1.0)
                backoff_s = min(backoff_s * 2, _MAX_BACKOFF_S)
            if now_s + wait_s >= deadline_s:
                tried = self.addresses if address is None else (address,)
                raise unreachable_error(tried, best_error) if was_never_sent(best_error) else best_error
            if wait_s and address is None and not self._has_warned and was_never_sent(best_error):
                if now_s < began_s + _WARN_AFTER_S:
                    wait_s = min(wait_s, began_s + _WARN_AFTER_S - now_s)
                else:
                    self._warn(deadline_s - now_s)
            await asyncio.sleep(wait_s)

    async def close(self) -> None:
        """Closes every channel. Calls in flight fail with ClientClosed."""
        with contextlib.suppress(RaftschedError):
            self.enter_loop()
        self._closed = True
        for node in self._nodes:
            self._replace(node)
        while self._replaced:
            await self._replaced.pop().stubs.channel.close(None)

    async def disconnect(self) -> None:
        """Closes each channel after its last call. The next call reconnects."""
        for node in self._nodes:
            self._replace(node)
        await self._close_unused()

    def _note_success(self, node: _Node, took_s: float) -> None:
        node.timeouts = 0
        node.cooldown_until_s = 0.0
        self._response_time_s = max(took_s, self._response_time_s / 2)
        self._has_warned = False

    def _warn(self, left_s: float) -> None:
        self._has_warned = True
        logger.warning("no node responds at %s; trying for another %.0f s", ", ".join(self.addresses), left_s)

    async def _attempt(
        self, node: _Node, method: Method[Request, Response], request: Request, timeout_s: float
    ) -> Response:
        if self._closed:
            raise ClientClosed
        if self._files is not None:
            self._reload_credentials(self._files)
        connection = node.open(self._credentials)
        connection.calls += 1
        sent_s = time.monotonic()
        metadata = (*self._metadata, *self._token.metadata(), *tracing.trace_headers().items())
        rpc = partial(method(connection.stubs), metadata=metadata)
        try:
            response = await enforce_timeout(call_any_release(rpc, request, timeout_s), timeout_s)
        except grpc.aio.AioRpcError as failure:
            if failure.code() is not grpc.StatusCode.DEADLINE_EXCEEDED:
                connection.note_response()
            elif connection is node.connection:
                self._timed_out(connection, sent_s)
            raise
        except asyncio.CancelledError:
            task = asyncio.current_task()
            # Closing a channel cancels its calls. CancelledError may propagate only if this task itself was cancelled.
            if self._closed and (task is None or not task.cancelling()):
                raise ClientClosed from None
            raise
        else:
            connection.note_response()
            return response
        finally:
            connection.calls -= 1
            await self._close_unused()

    def _reload_credentials(self, files: TlsFiles) -> None:
        """Replaces the channels after the TLS files have changed.

        An existing channel would keep using the old credentials whenever it reconnects.
        """
        if (current := files.current()) is not self._credentials:
            self._credentials = current
            for node in self._nodes:
                self._replace(node)

    def _timed_out(self, connection: _Connection, sent_s: float) -> None:
        """Replaces a connection that has stopped responding, together with all others that have been silent as long.

        A firewall that dropped one idle connection has probably dropped them all.
        """
        if not connection.is_silent_since(sent_s):
            return
        if connection.timing_out_since_s is None:
            connection.timing_out_since_s = sent_s
        since_s = connection.timing_out_since_s
        if time.monotonic() - since_s >= _REPLACE_AFTER_S:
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
        """Returns the next node, round-robin, that is not cooling down, or else the one whose cooldown ends first."""
        now_s = time.monotonic()
        nodes = self._nodes
        for offset in range(len(nodes)):
            index = (self._next + offset) % len(nodes)
            if nodes[index].cooldown_until_s <= now_s:
                self._next = index + 1
                return nodes[index]
        return min(nodes, key=lambda node: node.cooldown_until_s)

    def _named(self, address: str) -> _Node:
        for node in self._nodes:
            if node.address == address:
                return node
        raise ValueError(f"{address} is not one of {', '.join(self.addresses)}")


def _next_attempt_timeout_s(attempt_s: float, left_s: float) -> float:
    """Returns the timeout for the attempt after one that timed out.

    It is twice as long. If only a shorter attempt could follow that, it is nearly all the remaining time instead,
    because on a slow network one long attempt succeeds where two short ones fail.
    """
    return 2 * attempt_s if left_s >= 4 * attempt_s else max(2 * attempt_s, left_s - _LAST_ATTEMPT_S)


def checked_addresses(addresses: Sequence[str]) -> tuple[str, ...]:
    """Returns the addresses without duplicates. Raises InvalidField if there is none, or one is not "host:port"."""
    if isinstance(addresses, str) or not addresses:
        raise InvalidField('must be a sequence of at least one "host:port"', field="addresses")
    for number, address in enumerate(addresses):
        host, _, port = address.rpartition(":") if isinstance(address, str) else ("", "", "")
        if not host or not (port.isascii() and port.isdigit()):
            raise InvalidField(f'{address!r} is not "host:port"', field=f"addresses[{number}]")
    return tuple(dict.fromkeys(addresses))


def checked_timeout(timeout_s: float) -> float:
    """Returns the timeout. Raises InvalidField if it is negative, not a number, or NaN, which would never expire."""
    if not isinstance(timeout_s, int | float) or not timeout_s >= 0:
        raise InvalidField(f"must be a number of seconds such as 30.0, not {timeout_s!r}", field="timeout_s")
    return timeout_s
