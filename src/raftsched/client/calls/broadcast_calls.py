"""Client methods for broadcasts. They stay with one node while it works, so that messages keep their order."""

from collections.abc import Sequence
from datetime import timedelta

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import RaftschedError
from raftsched.client.messages.fields import (
    as_duration,
    build,
    checked_request_id,
    counted_from,
    extend,
    require,
    within,
)
from raftsched.client.transport import blocking
from raftsched.client.types.broadcasts import Broadcast, ReceivedBroadcasts
from raftsched.v1 import broadcast_pb2
from raftsched.v1.broadcast_pb2 import PublishBroadcastsRequest, ReceiveBroadcastsRequest, ReceiveBroadcastsResponse

# The limits of one request. A larger message travels alone.
_MAX_MESSAGES, _MAX_BYTES = 1_000, 512 << 10
# A longer wait takes several calls. A node that hangs delays messages by this time and the timeout of one attempt.
_LONGEST_POLL_S = 10.0
# The pause after a long poll has failed, in case nodes refuse only the calls that wait.
_AFTER_ERROR_S = 0.25


class BroadcastCalls(ClientPart):
    """The broadcast methods of Client."""

    async def publish_broadcasts(self, messages: Sequence[Broadcast]) -> None:
        """Sends best-effort messages to everyone who polls their topics in the client's namespace.

        Nodes keep them only in memory, for a minute at most. Many messages take several requests, so some may have
        been published when the call fails. A failover may reorder or repeat messages.
        """
        first = 0
        for request in _publish_requests(self.namespace, messages):
            with counted_from(first):
                response = await self._pool.call(
                    lambda stubs: stubs.broadcasts.PublishBroadcasts, request, timeout_s=self._timeout_s, is_sticky=True
                )
            first += len(request.messages)
            if response.lacks_quorum:
                self._pool.leave_sticky_node()

    async def receive_broadcasts(
        self, topics: Sequence[str], cursor: str = "", *, wait: timedelta | float = 0
    ) -> ReceivedBroadcasts:
        """Returns the next messages of up to 100 topics in the client's namespace.

        Args:
            topics: The exact names of the topics.
            cursor: The cursor of the previous result. Without one, the call returns at once with a cursor for "now".
            wait: How long to wait if there is no message, as a timedelta or in seconds.
        """
        deadline_s = blocking.now_s() + as_duration(wait, "wait").total_seconds()
        request = build(ReceiveBroadcastsRequest, namespace=self.namespace, cursor=cursor)
        extend(request, "topics", topics)
        while True:
            response = await self._poll_broadcasts(request, deadline_s if cursor else 0.0)
            if response.lacks_quorum:
                self._pool.leave_sticky_node()
            if response.messages or response.missed or not cursor or blocking.now_s() >= deadline_s:
                messages = tuple(Broadcast(one.topic, one.data) for one in response.messages)
                return ReceivedBroadcasts(messages, response.cursor, response.missed)
            request.cursor = response.cursor

    async def _poll_broadcasts(self, request: ReceiveBroadcastsRequest, deadline_s: float) -> ReceiveBroadcastsResponse:
        if (wait_s := min(deadline_s - blocking.now_s(), _LONGEST_POLL_S)) > 0:
            request.wait.FromMilliseconds(int(wait_s * 1000) + 1)
            try:
                return await self._pool.long_poll(
                    lambda stubs: stubs.broadcasts.ReceiveBroadcasts, request, wait_s, is_sticky=True
                )
            except RaftschedError as error:
                # The call below fails over to another node or a new token, or raises the error again.
                if error.retryable:
                    await blocking.sleep(min(wait_s, _AFTER_ERROR_S))
        request.ClearField("wait")
        return await self._pool.call(
            lambda stubs: stubs.broadcasts.ReceiveBroadcasts, request, timeout_s=self._timeout_s, is_sticky=True
        )


def _publish_requests(namespace: str, messages: Sequence[Broadcast]) -> list[PublishBroadcastsRequest]:
    require(messages, Sequence, "messages")
    requests: list[PublishBroadcastsRequest] = []
    size_bytes = 0
    for at, message in enumerate(messages):
        require(message, Broadcast, f"messages[{at}]")
        with within(f"messages[{at}]"):
            require(message.data, bytes, "data")
            encoded = build(broadcast_pb2.Broadcast, topic=message.topic, data=message.data)
        size_bytes += len(message.data)
        if not requests or len(requests[-1].messages) == _MAX_MESSAGES or size_bytes > _MAX_BYTES:
            requests.append(build(PublishBroadcastsRequest, namespace=namespace, request_id=checked_request_id(None)))
            size_bytes = len(message.data)
        requests[-1].messages.append(encoded)
    return requests
