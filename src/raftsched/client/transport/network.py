"""The gRPC channel options of every connection to a node, and the classification of network and proxy errors."""

import asyncio
import re
from collections.abc import Awaitable, Sequence
from typing import Any

from google.rpc import code_pb2

from raftsched.client.errors import DeadlineExceeded, InvalidField, RaftschedError, Unavailable
from raftsched.client.transport.pem_files import certificate_problem
from raftsched.client.transport.stubs import Response

# A page of jobs with payloads can exceed gRPC's default limit of 4 MiB.
MAX_MESSAGE_BYTES = 64 * 1024 * 1024
# This covers TCP, TLS and the first HTTP/2 frame together, which take three round trips.
CONNECT_TIMEOUT_MS = 5_000
# How long after a call's deadline `enforce_timeout` waits for gRPC to end the call itself.
_GRACE_S = 0.5

CHANNEL_OPTIONS: tuple[tuple[str, Any], ...] = (
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
    # By default gRPC sends even 127.0.0.1 through grpc_proxy, https_proxy or http_proxy.
    ("grpc.enable_http_proxy", 0),
    # A restarted node should be used again within seconds. gRPC's default backoff grows to two minutes.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 2_000),
    # A node may come back with another IP address. By default gRPC resolves a name at most once in 30 s.
    ("grpc.dns_min_time_between_resolutions_ms", 1_000),
    # Despite its name, this option is MIN_CONNECT_TIMEOUT of gRPC's doc/connection-backoff.md.
    ("grpc.min_reconnect_backoff_ms", CONNECT_TIMEOUT_MS),
    # Pings keep firewalls from dropping idle connections. Nodes of every release allow one ping per 5 s, even without
    # calls.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    # The first timeout becomes TCP_USER_TIMEOUT. The second limits the wait for a ping's acknowledgement, which
    # defaults to a minute. It is longer because, on a slow network, the ping queues behind all data sent before it.
    ("grpc.keepalive_timeout_ms", 10_000),
    ("grpc.http2.ping_timeout_ms", 20_000),
    # The client retries by itself, over several nodes.
    ("grpc.enable_retries", 0),
    # A new channel must get a new connection, and a reconnect backoff of its own.
    ("grpc.use_local_subchannel_pool", 1),
    # Otherwise every new channel would connect to the same IP address of a name, even if that node cannot serve.
    ("grpc.service_config", '{"loadBalancingConfig": [{"pick_first": {"shuffleAddressList": true}}]}'),
)

NO_NODE_ADVICE = "check the addresses, that a node runs there, and that both sides use TLS or neither does"
OTHER_HOST_ADVICE = (
    "use a host that the node's certificate names, or issue the certificate with this host too (raftsched certs issue "
    "--host)"
)
# How gRPC and the module ssl say that a server's certificate is not for the host that was called.
_OTHER_HOST = re.compile(r"Hostname Verification Check failed|certificate is not valid for")
# The message of a stream's timeout if no node has accepted the stream. Even a slow cluster does that at once.
NO_RESPONSE_HEADERS = "Deadline Exceeded before the response headers"

# These cases can be distinguished only by the text of gRPC's error message. http2.py uses the same texts.
_NEVER_SENT = ("failed to connect", "errors resolving", "DNS resolution failed")
_CUT_OFF = ("RST_STREAM", "Stream removed", "header with status: 200", "header with status: 5")
_TOO_LARGE = "status: 413"


def checked_size(request: object) -> int:
    """Returns a request's size in bytes, or 0 if it is no message. Raises InvalidField if no node would read it."""
    size_bytes: int = request.ByteSize() if hasattr(request, "ByteSize") else 0
    if size_bytes > MAX_MESSAGE_BYTES:
        raise InvalidField(
            f"The request has {size_bytes:,} bytes; at most {MAX_MESSAGE_BYTES:,} can be sent: split it, or store the"
            " data elsewhere, and send its location.",
            metadata={"limit": str(MAX_MESSAGE_BYTES)},
        )
    return size_bytes


def was_never_sent(error: RaftschedError) -> bool:
    """Whether the call failed because no connection could be established, so no node has received it."""
    return error.reason == Unavailable.default_reason and error.message.startswith(_NEVER_SENT)


def incomplete_response(why: str) -> Unavailable:
    return Unavailable(f"the response is invalid: {why}", code=code_pb2.UNAVAILABLE)


def is_for_other_host(cause: str) -> bool:
    """Whether a connection failed because the node's certificate does not name the host that was called."""
    return _OTHER_HOST.search(cause) is not None


def unreachable_error(addresses: Sequence[str], cause: RaftschedError, credentials: object = None) -> Unavailable:
    """Returns the error for a call that could not connect to any node. `metadata["cause"]` holds gRPC's message.

    If the caller's own certificate is unusable, `metadata["certificate"]` says why.
    """
    if problem := certificate_problem(credentials, cause.message):
        return Unavailable(
            f"cannot connect to {', '.join(addresses)}: {problem} ({cause.message})",
            metadata={"cause": cause.message, "certificate": problem},
            code=cause.status_code,
        )
    advice = OTHER_HOST_ADVICE if is_for_other_host(cause.message) else NO_NODE_ADVICE
    return Unavailable(
        f"no node responds at {', '.join(addresses)}: {advice} ({cause.message})",
        metadata={"cause": cause.message},
        code=cause.status_code,
    )


def translate_proxy_error(error: RaftschedError) -> RaftschedError:
    """Translates the error of a call that a proxy rejected or cut off. Returns any other error unchanged."""
    if error.status_code not in (code_pb2.INTERNAL, code_pb2.UNKNOWN):
        return error
    if _TOO_LARGE in error.message:
        return RaftschedError(
            "a proxy refuses this much data in one call (HTTP 413): raise its limit (client_max_body_size in nginx),"
            " or send fewer jobs at once",
            reason=error.reason,
            code=error.status_code,
        )
    if any(text in error.message for text in _CUT_OFF):
        return Unavailable(error.message, code=error.status_code)
    return error


async def enforce_timeout(call: Awaitable[Response], timeout_s: float, *, has_deadline: bool = True) -> Response:
    """Awaits a gRPC call, and enforces its timeout if gRPC fails to, or if the call has no deadline in gRPC.

    gRPC's own timers fire only while its background threads run.
    """
    loop, limit = asyncio.get_running_loop(), asyncio.timeout(None)
    due_s = loop.time() + timeout_s

    def expire() -> None:
        # The grace period starts only when the loop handles the deadline. A loop that was blocked therefore still picks
        # up a response that has already arrived.
        limit.reschedule(loop.time() + (_GRACE_S if has_deadline else min(loop.time() - due_s, _GRACE_S)))

    timer = loop.call_at(due_s, expire)
    try:
        async with limit:
            return await call
    except TimeoutError:
        message = "gRPC did not end the call at its deadline" if has_deadline else "Deadline Exceeded"
        raise DeadlineExceeded(message, code=code_pb2.DEADLINE_EXCEEDED) from None
    finally:
        timer.cancel()
