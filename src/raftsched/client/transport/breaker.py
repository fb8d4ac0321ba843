"""The circuit breaker of sends, which keeps an outage of the cluster from occupying every thread of a web server."""

import contextlib
import math
import secrets
from collections.abc import Iterator

from google.rpc import code_pb2

from raftsched.client.errors import RaftschedError, Unavailable
from raftsched.client.transport.blocking import now_s
from raftsched.client.transport.failover import Limit, blames_connection, limited

# A probe ends if its node is silent for this long in a step of the handshakes, so that hung nodes occupy its thread
# only briefly. It must exceed the longest supported round trip, which is 300 ms.
_PROBE_SILENCE_S = 0.5
# The longest time for the probe's call. A send takes three round trips if a follower has to forward it to the leader.
_PROBE_S = 2.0
# Sends that begin this soon after a probe are probes too. A healthy cluster responds within this time, so concurrent
# sends do not fail after it has recovered.
_JOIN_S = 0.1
# The pause after a failure is this many times as long as the failure took, within these bounds.
_PAUSE_FACTOR = 8
_MIN_PAUSE_S = 0.1
_MAX_PAUSE_S = 2.0
# The breaker ignores a failure of this age, which says nothing about the cluster any more.
_MEMORY_S = 30.0
# The time between two probes that get the whole send timeout. It is random, so that the processes of a web server do
# not all wait at once.
_LONG_PROBE_INTERVALS_S = range(30, 90)


class CircuitBreaker:
    """Rejects sends at once after one has failed, until a probe succeeds.

    A failure does not count if the node is overloaded, or if another send was served in the second half of its time.

    There is no background thread, so the probe is the first send after a pause. It tries each node once, and ends at
    the first one that does not respond in time. About once a minute, a probe instead gets the whole send timeout, in
    case the cluster has merely become slow.

    The breaker is closed while `_failure` is None. Otherwise it rejects the sends that begin within `_rejects_s`.
    Threads change the fields without a lock. A race admits one more probe or rejects one more send, and since every
    period of rejection has a fixed end, a fork in the middle of a probe cannot leave the breaker stuck.
    """

    def __init__(self) -> None:
        # The message of the last failure, and its time.
        self._failure: tuple[str, float] | None = None
        # When a node last accepted or refused a send.
        self._served_s = -math.inf
        # The time from which the next probe gets the whole send timeout.
        self._long_probe_at_s = 0.0
        self._rejects_s = (0.0, 0.0)

    @contextlib.contextmanager
    def guard(self, timeout_s: float) -> Iterator[None]:
        """Limits each call within the block to `timeout_s`, or to a probe's timeout if this send is a probe.

        Raises Unavailable, without running the block, while the breaker rejects sends.
        """
        began_s = now_s()
        limit = self._admit(began_s, timeout_s)
        try:
            with limited(limit):
                yield
        except RaftschedError as error:
            if blames_connection(error):
                self._open(error, began_s, had_whole_timeout=limit.silence_s is None)
            elif error.status_code is not None:
                # A node has refused the request, so the cluster works.
                self._failure, self._served_s = None, now_s()
            raise
        self._failure, self._served_s = None, now_s()

    def _admit(self, began_s: float, timeout_s: float) -> Limit:
        failure = self._failure
        if failure is None or began_s >= failure[1] + _MEMORY_S:
            return Limit(timeout_s)
        from_s, until_s = self._rejects_s
        if from_s <= began_s < until_s:
            message = f"nothing was sent, because a send failed {began_s - failure[1]:.1f} s ago: {failure[0]}"
            raise Unavailable(message, code=code_pb2.UNAVAILABLE)
        limit = Limit(timeout_s, is_one_round=True)
        if began_s < self._long_probe_at_s:
            limit = Limit(min(timeout_s, _PROBE_S), is_one_round=True, silence_s=_PROBE_SILENCE_S)
        if began_s >= until_s:
            self._rejects_s = (began_s + _JOIN_S, began_s + limit.timeout_s)
        return limit

    def _open(self, error: RaftschedError, began_s: float, *, had_whole_timeout: bool) -> None:
        ended_s = now_s()
        if (began_s + ended_s) / 2 < self._served_s <= ended_s:
            return
        self._rejects_s = (0.0, ended_s + min(max(_PAUSE_FACTOR * (ended_s - began_s), _MIN_PAUSE_S), _MAX_PAUSE_S))
        if had_whole_timeout:
            self._long_probe_at_s = ended_s + secrets.choice(_LONG_PROBE_INTERVALS_S)
        self._failure = (error.message, ended_s)
