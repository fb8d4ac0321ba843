"""The gRPC options of every connection to a node, and the meaning of errors that come from the network."""

import asyncio
from collections.abc import Awaitable, Sequence
from typing import Any

import grpc
import grpc.aio

from raftsched.client.errors import RaftschedError, Unavailable
from raftsched.client.transport.stubs import Answer

# A page of jobs with payloads is larger than gRPC's default of 4 MiB.
MAX_MESSAGE_BYTES = 64 * 1024 * 1024
# For TCP, TLS and the first HTTP/2 frame together: three round trips.
CONNECT_TIMEOUT_MS = 5_000
# gRPC gets so long after a call's deadline to end the call.
_GRACE_S = 0.5

CHANNEL_OPTIONS: tuple[tuple[str, Any], ...] = (
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
    # By default gRPC sends even 127.0.0.1 through grpc_proxy, https_proxy or http_proxy.
    ("grpc.enable_http_proxy", 0),
    # A node that restarts should be used again within seconds, not after gRPC's two minutes.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 2_000),
    # A node may return with another IP address. By default gRPC looks a name up at most once in 30 s.
    ("grpc.dns_min_time_between_resolutions_ms", 1_000),
    # Despite its name, this option is MIN_CONNECT_TIMEOUT of gRPC's doc/connection-backoff.md.
    ("grpc.min_reconnect_backoff_ms", CONNECT_TIMEOUT_MS),
    # Pings keep firewalls from forgetting a connection. Nodes of every release allow one in 5 s, also without calls.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    # The first timeout becomes TCP_USER_TIMEOUT. The second limits the wait for a ping's answer, by default to a
    # minute. On a slow line that answer comes after all the data sent before it.
    ("grpc.keepalive_timeout_ms", 10_000),
    ("grpc.http2.ping_timeout_ms", 20_000),
    # The client retries by itself, over several nodes.
    ("grpc.enable_retries", 0),
    # A new channel must get a new connection, and a reconnect backoff of its own.
    ("grpc.use_local_subchannel_pool", 1),
)

NO_NODE_ADVICE = "check the addresses, that a node runs there, and that both sides use TLS or neither does"

# gRPC tells these cases apart by its texts alone.
_NEVER_SENT = ("failed to connect", "errors resolving", "DNS resolution failed")
_CUT_OFF = ("RST_STREAM", "Stream removed")
_TOO_LARGE = "status: 413"


def was_never_sent(error: RaftschedError) -> bool:
    """Whether the call failed for lack of a connection."""
    return error.reason == Unavailable.default_reason and error.message.startswith(_NEVER_SENT)


def no_node_answers(addresses: Sequence[str], cause: RaftschedError) -> Unavailable:
    """The error of a call that got no connection. `metadata["cause"]` holds gRPC's own text."""
    return Unavailable(
        f"no node answers at {', '.join(addresses)}: {NO_NODE_ADVICE} ({cause.message})",
        metadata={"cause": cause.message},
        code=cause.code,
    )


def explained(error: RaftschedError) -> RaftschedError:
    """Recognizes a call that a proxy has refused or cut off; returns any other error unchanged."""
    if error.code not in (grpc.StatusCode.INTERNAL, grpc.StatusCode.UNKNOWN):
        return error
    if _TOO_LARGE in error.message:
        return RaftschedError(
            "a proxy refuses this much data in one call (HTTP 413): raise its limit (client_max_body_size in nginx),"
            " or send fewer jobs at once",
            reason=error.reason,
            code=error.code,
        )
    if any(text in error.message for text in _CUT_OFF):
        return Unavailable(error.message, code=error.code)
    return error


async def in_time(call: Awaitable[Answer], timeout_s: float) -> Answer:
    """Awaits a call that has this timeout, and ends it as gRPC would if gRPC does not: its timers need its threads."""
    loop, limit = asyncio.get_running_loop(), asyncio.timeout(None)
    # The grace begins when the loop sees the deadline, so a loop that was held up still takes an answer that has come.
    timer = loop.call_later(timeout_s, lambda: limit.reschedule(loop.time() + _GRACE_S))
    try:
        async with limit:
            return await call
    except TimeoutError:
        nothing = grpc.aio.Metadata()
        raise grpc.aio.AioRpcError(
            grpc.StatusCode.DEADLINE_EXCEEDED, nothing, nothing, "gRPC did not end the call at its deadline", ""
        ) from None
    finally:
        timer.cancel()
