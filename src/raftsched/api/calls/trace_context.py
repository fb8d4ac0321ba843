"""Reads the W3C trace context from a call's metadata. Nodes only propagate it, so they need no tracing library."""

import re

from raftsched.api.calls.grpc_types import RpcContext

# The trace id, parent id and flags. An id that is all zeros is invalid.
_FIELDS = r"(?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}"
# Only versions after 00 may add fields.
_TRACEPARENT = re.compile(rf"(?!ff|00-{_FIELDS}-)[0-9a-f]{{2}}-({_FIELDS})(-.*)?")
_TRACESTATE = re.compile(r"[ -~]{0,512}")


def trace_of(context: RpcContext) -> str:
    """Returns "TRACEPARENT TRACESTATE" for `Command.trace`, or "". An invalid header is ignored, as the standard
    requires.
    """
    if hasattr(context, "has_no_trace"):
        return ""
    metadata = context.invocation_metadata() or ()
    parents = [str(value) for key, value in metadata if key == "traceparent"]
    if len(parents) != 1:
        return ""
    return joined_trace(parents[0], ",".join(str(value) for key, value in metadata if key == "tracestate"))


def joined_trace(parent: str, state: str) -> str:
    """Like `trace_of`, for the values of the two headers."""
    if not (match := _TRACEPARENT.fullmatch(parent.strip())):
        return ""
    return f"00-{match[1]} {state if _TRACESTATE.fullmatch(state) else ''}".rstrip()
