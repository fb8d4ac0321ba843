"""Unary calls that fail over between nodes: the part that both kinds of connection pool share.

Every node accepts every call, so the client never needs to know the leader. A failed attempt is retried on the next
healthy node until the call's timeout. One address may stand for several nodes, so a retry also takes a new connection.
"""

import contextlib
import logging
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextvars import ContextVar
from typing import NamedTuple

from google.rpc import code_pb2

from raftsched.client.errors import (
    DeadlineExceeded,
    DisksNearlyFull,
    InvalidField,
    NoQuorum,
    OutcomeUnknown,
    Overloaded,
    RaftschedError,
    Unavailable,
)
from raftsched.client.transport import blocking, chance, read_only, request_ids
from raftsched.client.transport.network import NO_RESPONSE_HEADERS, unreachable_error, was_never_sent
from raftsched.client.transport.pem_files import certificate_problem
from raftsched.client.transport.send_streams import RETRY_AFTER, StreamSupport, retry_after_s
from raftsched.client.transport.stubs import Metadata, Method, Request, Response
from raftsched.client.transport.target import Target
from raftsched.client.transport.unknown_fields import as_too_old

logger = logging.getLogger("raftsched.client.channels")

_FIRST_BACKOFF_S = 0.05
_MAX_BACKOFF_S = 1.0
# The timeout of a call's first attempt. It doubles after each attempt that times out. A hung node must not use up the
# whole call timeout, and a cluster that is merely slow must not be flooded with retries.
_FIRST_ATTEMPT_S = 3.0
# When an attempt gets nearly all of the call's remaining time (see `_next_attempt_timeout_s`), this much is reserved
# for one more attempt.
_LAST_ATTEMPT_S = 1.0
# The timeout does not double for this many attempts that seem to have met a hung node, and not a slow cluster.
_HUNG_ATTEMPTS = 2
# A call that is limited to one round makes at least this many attempts, because an address may be a load balancer's.
_MIN_ROUND = 3
# After an overloaded node's `retry_after_ms`, a call is retried only if this much of its timeout is left.
_MIN_RETRY_S = 0.25
# Any other retry needs this much, or a tenth of a shorter call's timeout. With less, it would probably time out, and so
# turn a definite failure into an unknown outcome.
_SHORTEST_RETRY_S = 0.1
# After a failure, a node is used only as a last resort for this cooldown. The cooldown doubles with each consecutive
# timeout. When it is over, a node that timed out first gets a short probe attempt of `_PROBE_S`.
_COOLDOWN_S = 1.0
_MAX_COOLDOWN_S = 30.0
_PROBE_S = 0.5
# The cap on the count of consecutive timeouts, which is the exponent of the cooldown. Concurrent calls can produce
# thousands, and 2.0**1024 overflows.
_MAX_TIMEOUTS = 10
# A call that cannot connect logs a warning after this time. It keeps trying, because the nodes may be restarting.
_WARN_AFTER_S = 1.0
# A node without a quorum refuses a read with this header, instead of answering from its stale state. A read has it in
# its first round of attempts only, so that it still gets an answer when no node has a quorum.
_PREFER_QUORUM = (("raftsched-prefer-quorum", "1"),)
# Ranks the errors of a call's attempts by how informative they are. An unknown outcome ranks highest, because the
# change may have been applied, and an unreachable node lowest. Any other reason has rank 1.
_RANKS = {"UNAVAILABLE": 0, "NO_QUORUM": 2, "OUTCOME_UNKNOWN": 3}


def more_informative(newest: RaftschedError, before: RaftschedError | None, *, mutates: bool = False) -> RaftschedError:
    """Returns the more informative of two attempts' errors, or `newest` on a tie. `mutates` is set for a write.

    Within a rank, a timeout says least: a call's last attempt may have had only a moment.
    """
    if before is None:
        return newest
    return max(newest, before, key=lambda one: (_rank(one, mutates), one.reason != DeadlineExceeded.default_reason))


def _rank(error: RaftschedError, mutates: bool) -> int:
    if mutates and error.reason == DeadlineExceeded.default_reason:
        # A change that timed out ranks like OutcomeUnknown, because the node may still apply it.
        return _RANKS[OutcomeUnknown.default_reason]
    return _RANKS.get(error.reason, 1)


def _may_have_arrived(error: RaftschedError) -> bool:
    """Whether an established connection broke. The node may then have applied the change and died before responding."""
    return error.reason == Unavailable.default_reason and not was_never_sent(error)


def error_of(error: RaftschedError, *, mutates: bool) -> RaftschedError:
    """Returns the exception for one failed attempt. A write whose connection broke becomes OutcomeUnknown."""
    if mutates and _may_have_arrived(error):
        return OutcomeUnknown(
            f"No complete response arrived, so the request may have been applied: {error}", code=error.status_code
        )
    return error


def _note_doubt(error: RaftschedError, *, mutates: bool) -> None:
    if mutates and _rank(error, mutates) == _RANKS[OutcomeUnknown.default_reason]:
        request_ids.keep_all()


def blames_connection(error: RaftschedError) -> bool:
    """Whether the error shows that the connection or its node cannot serve. An overloaded node does serve."""
    return error.retryable and not isinstance(error, Overloaded) and not retry_after_s(error)


def final_error(error: RaftschedError, before: RaftschedError | None, *, mutates: bool) -> RaftschedError:
    """Returns the error to raise when the latest attempt failed with the non-retryable `error`.

    That is normally `error` itself. But a node rejects a call with DisksNearlyFull regardless of whether an earlier
    attempt was applied. If that attempt's outcome is unknown (`before`), the result is therefore OutcomeUnknown.
    """
    if before is None or not isinstance(error, DisksNearlyFull):
        return error
    if _rank(before, mutates) < _RANKS[OutcomeUnknown.default_reason]:
        return error
    return OutcomeUnknown(f"{before.message} {error.message}", code=before.status_code)


class Limit(NamedTuple):
    """Replaces a client's timeout for some calls."""

    timeout_s: float
    # Whether a call ends when it has tried each node.
    is_one_round: bool = False
    # If this is set, a call ends at the first node that is silent for so long in a handshake. The timeout is then too
    # short to be divided among several attempts, so the first attempt that times out ends the call too.
    silence_s: float | None = None


_limit: ContextVar[Limit | None] = ContextVar("raftsched_call_limit", default=None)


@contextlib.contextmanager
def limited(limit: Limit | None) -> Iterator[None]:
    """Applies the limit to each call that the current coroutine makes within the block."""
    token = _limit.set(limit)
    try:
        yield
    finally:
        _limit.reset(token)


def current_limit() -> Limit | None:
    """Returns the limit of the enclosing `limited` block."""
    return _limit.get()


def current_timeout_s(default_s: float) -> float:
    """Returns the timeout of the enclosing `limited` block, or else `default_s`."""
    return default_s if (limit := _limit.get()) is None else limit.timeout_s


# For each address that a worker in this process has lately found unusable: until when all clients avoid it.
_avoided_until_s: dict[str, float] = {}


def avoid(address: str, for_s: float) -> None:
    """Makes every client in this process use the node only as a last resort, as if its own call had failed there."""
    _avoided_until_s[address] = blocking.now_s() + for_s


class Node:
    """One node's address and failure history."""

    __slots__ = ("address", "cooldown_until_s", "timeouts")

    def __init__(self, address: str) -> None:
        self.address = address
        # Until this monotonic time, the node is picked only if all other nodes are cooling down too.
        self.cooldown_until_s = 0.0
        # The number of consecutive attempts that timed out, up to _MAX_TIMEOUTS.
        self.timeouts = 0

    def responded(self) -> None:
        self.timeouts, self.cooldown_until_s = 0, 0.0

    def failed(self, *, timed_out: bool) -> None:
        self.timeouts = min(self.timeouts + 1, _MAX_TIMEOUTS) if timed_out else 0
        self.cooldown_until_s = blocking.now_s() + min(_COOLDOWN_S * 2**self.timeouts, _MAX_COOLDOWN_S)


class NodePool(ABC):
    """Chooses the node for each attempt of a call. A subclass makes the attempts, and owns the connections."""

    def __init__(self, target: Target) -> None:
        self.target = target
        self._nodes = [Node(address) for address in target.addresses]
        self.stream_support = {address: StreamSupport() for address in target.addresses}
        # Where the search for a healthy node begins. It starts at random, so that processes that start together do not
        # all pick the same node.
        self._next = chance.randrange(len(self._nodes))
        # The node of the calls with `is_sticky`, until it fails.
        self._sticky: Node | None = None
        # A decaying maximum of recent response times. Attempts get at least twice this, which helps on slow networks.
        self._response_time_s = 0.0
        # When a write last succeeded.
        self._written_s = 0.0
        # Whether the current outage has been logged.
        self._has_warned = False

    @property
    def addresses(self) -> tuple[str, ...]:
        return self.target.addresses

    @abstractmethod
    def enter_loop(self) -> None:
        """Is called before each call. Raises if the pool cannot be used here, for example ClientClosed."""

    @abstractmethod
    async def close(self) -> None:
        """Closes the connections. Later calls fail with ClientClosed."""

    @abstractmethod
    async def disconnect(self) -> None:
        """Closes the connections that no call uses. The next call reconnects."""

    @abstractmethod
    def _pick(self) -> Node:
        """Returns the node for the next attempt."""

    @abstractmethod
    async def _attempt(
        self, node: Node, method: Method[Request, Response], request: Request, timeout_s: float, headers: Metadata = ()
    ) -> Response:
        """Calls the method on one node, with `headers` besides the usual ones. Raises RaftschedError."""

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
        is_sticky: bool = False,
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
            is_sticky: Use the same node as the previous such call, unless that node has failed.
        """
        self.enter_loop()
        method = read_only.guarded(method)
        began_s = blocking.now_s()
        deadline_s = began_s + timeout_s
        attempt_s = max(self._first_attempt_s(timeout_s - work_s) + work_s, 2 * self._response_time_s)
        backoff_s = _FIRST_BACKOFF_S
        attempts = hung_attempts = 0
        mutates = mutates or bool(getattr(request, "request_id", ""))
        best_error = before
        is_one_round = (limit := _limit.get()) is not None and limit.is_one_round
        ends_at_timeout = limit is not None and limit.silence_s is not None
        round_size = max(len(self._nodes), _MIN_ROUND if is_one_round else 1)
        # A large send has its extra time for the transfer, and not for waiting out an outage.
        outage_deadline_s = min(deadline_s, began_s + current_timeout_s(timeout_s)) if work_s else deadline_s
        is_small_send = limit is not None and not work_s
        is_read = address is None and hasattr(request, "read")
        while True:
            node = self._choose(is_sticky) if address is None else self._named(address)
            sent_s = blocking.now_s()
            # A node that timed out before gets only a short probe. If it is picked during its cooldown, it is the last
            # resort and gets the full time.
            is_probe = node.timeouts and node.cooldown_until_s <= sent_s
            limit_s = max(_PROBE_S, 2 * self._response_time_s) if is_probe else attempt_s
            within_s = max(min(deadline_s - sent_s, timeout_s if ends_at_timeout else limit_s), 0.001)
            sent_token = self.target.token.latest
            prefers_quorum = is_read and attempts < max(len(self._nodes), 2) and self._has_alternative(node)
            try:
                response = await self._attempt(node, method, request, within_s, _PREFER_QUORUM * prefers_quorum)
            except RaftschedError as failure:
                # The traceback would tie this frame and the attempt's connection into a reference cycle.
                error = error_of(failure, mutates=mutates).with_traceback(None)
                if self.target.token.has_replacement(sent_token, error) and blocking.now_s() < deadline_s:
                    continue
                if not error.retryable:
                    raise final_error(as_too_old(error, request), best_error, mutates=mutates) from None
                best_error = more_informative(error, best_error, mutates=mutates)
                _note_doubt(error, mutates=mutates)
            else:
                self._note_success(node, sent_s, mutates=mutates)
                return response
            if retry_after_s(error):
                await _pause_for_overload(error, best_error, deadline_s)
                continue
            timed_out = error.status_code == code_pb2.DEADLINE_EXCEEDED
            # A handshake that the pool has cut short says nothing about how long an attempt needs.
            was_cut_short = was_never_sent(error) and blocking.now_s() - sent_s < within_s / 2
            if timed_out and not is_probe and not was_cut_short:
                seems_hung = error.message == NO_RESPONSE_HEADERS or (is_small_send and self._written_s > sent_s)
                hung_attempts += seems_hung
                if not seems_hung or hung_attempts > _HUNG_ATTEMPTS:
                    attempt_s = _next_attempt_timeout_s(attempt_s, deadline_s - blocking.now_s())
            node.failed(timed_out=timed_out)
            attempts += 1
            now_s = blocking.now_s()
            wait_s = 0.0
            # Fail over to the next node immediately, and back off only after a whole round has failed.
            if address is not None or attempts % round_size == 0:
                wait_s = backoff_s * chance.uniform(0.5, 1.0)
                backoff_s = min(backoff_s * 2, _MAX_BACKOFF_S)
            is_outage = was_never_sent(best_error) or isinstance(error, NoQuorum)
            end_s = outage_deadline_s if is_outage else deadline_s
            retry_by_s = end_s - min(_SHORTEST_RETRY_S, (end_s - began_s) / 10)
            if now_s + wait_s >= retry_by_s or (wait_s and is_one_round) or (timed_out and ends_at_timeout):
                break
            if wait_s and address is None and not self._has_warned and was_never_sent(best_error):
                if now_s < began_s + _WARN_AFTER_S:
                    wait_s = min(wait_s, began_s + _WARN_AFTER_S - now_s)
                else:
                    self._warn(deadline_s - now_s, best_error)
            await blocking.sleep(wait_s)
            # A busy host may have overslept.
            if blocking.now_s() >= retry_by_s:
                break
        if was_never_sent(best_error):
            tried = self.addresses if address is None else (address,)
            raise unreachable_error(tried, best_error, self.target.credentials)
        raise best_error

    async def long_poll(
        self, method: Method[Request, Response], request: Request, wait_s: float, *, is_sticky: bool = False
    ) -> Response:
        """Makes one attempt at a call whose node may wait for `wait_s`, which does not count as a slow response.

        The pool's limits on connections do not apply, so the caller has to limit the number of these calls.
        """
        self.enter_loop()
        node = self._choose(is_sticky)
        timeout_s = wait_s + max(_FIRST_ATTEMPT_S, 2 * self._response_time_s)
        try:
            response = await self._attempt(node, read_only.guarded(method), request, timeout_s)
        except RaftschedError as error:
            if error.retryable and error.status_code != code_pb2.RESOURCE_EXHAUSTED:
                node.failed(timed_out=error.status_code == code_pb2.DEADLINE_EXCEEDED)
            raise as_too_old(error, request) from error.__cause__
        node.responded()
        return response

    def leave_sticky_node(self) -> None:
        """Makes the next call with `is_sticky` prefer another node."""
        if self._sticky is not None:
            self._sticky.failed(timed_out=False)

    def _choose(self, is_sticky: bool) -> Node:
        for node in self._nodes if _avoided_until_s else ():
            if (until_s := _avoided_until_s.get(node.address, 0.0)) > max(blocking.now_s(), node.cooldown_until_s):
                node.cooldown_until_s = until_s
        if not is_sticky:
            return self._pick()
        # Only a success resets the cooldown, so a node that has failed is left even if its cooldown is over.
        if self._sticky is None or self._sticky.cooldown_until_s:
            self._sticky = self._pick()
        return self._sticky

    def _has_alternative(self, node: Node) -> bool:
        """Whether a retry may reach another node. A single address may be a load balancer's."""
        now_s = blocking.now_s()
        return len(self._nodes) == 1 or any(one is not node and one.cooldown_until_s <= now_s for one in self._nodes)

    def _first_attempt_s(self, timeout_s: float) -> float:  # noqa: ARG002
        return _FIRST_ATTEMPT_S

    def _note_success(self, node: Node, sent_s: float, *, mutates: bool) -> None:
        now_s = blocking.now_s()
        if mutates:
            self._written_s = now_s
        node.responded()
        self._response_time_s = max(now_s - sent_s, self._response_time_s / 2)
        self._has_warned = False

    def _warn(self, left_s: float, cause: RaftschedError) -> None:
        self._has_warned = True
        problem = certificate_problem(self.target.credentials, cause.message)
        where = ", ".join(self.addresses) + (problem and f", and {problem}")
        logger.warning("no node responds at %s; trying for another %.0f s", where, left_s)

    def _first_healthy(self, shift: int, advance: int) -> Node:
        """Returns the first node from `_next + shift` on that is not cooling down, and moves `_next` `advance` past it.

        If all are cooling down, it returns the one whose cooldown ends first.
        """
        now_s, nodes, start = blocking.now_s(), self._nodes, self._next
        for offset in range(len(nodes)):
            if (node := nodes[(start + shift + offset) % len(nodes)]).cooldown_until_s <= now_s:
                self._next = (start + offset + advance) % len(nodes)
                return node
        return min(nodes, key=lambda node: node.cooldown_until_s)

    def _named(self, address: str) -> Node:
        for node in self._nodes:
            if node.address == address:
                return node
        raise ValueError(f"{address} is not one of {', '.join(self.addresses)}")


async def _pause_for_overload(refusal: RaftschedError, best_error: RaftschedError, deadline_s: float) -> None:
    """Sleeps for at least the time that the node has asked for. Raises `best_error` if no retry would fit after it."""
    wait_s = retry_after_s(refusal) * chance.uniform(1.0, 1.5)
    if blocking.now_s() + wait_s + _MIN_RETRY_S >= deadline_s:
        best_error.metadata[RETRY_AFTER] = refusal.metadata[RETRY_AFTER]
        raise best_error
    await blocking.sleep(wait_s)


def _next_attempt_timeout_s(attempt_s: float, left_s: float) -> float:
    """Returns the timeout for the attempt after one that timed out.

    It is twice as long. If only a shorter attempt could follow that, it is nearly all the remaining time instead,
    because on a slow network one long attempt succeeds where two short ones fail.
    """
    return 2 * attempt_s if left_s >= 4 * attempt_s else max(2 * attempt_s, left_s - _LAST_ATTEMPT_S)


def checked_timeout(timeout_s: float) -> float:
    """Returns the timeout. Raises InvalidField if it is negative, not a number, or NaN, which would never expire."""
    if not isinstance(timeout_s, int | float) or not timeout_s >= 0:
        raise InvalidField(f"must be a number of seconds such as 30.0, not {timeout_s!r}", field="timeout_s")
    return timeout_s
