"""Tells from a call's context who made the call."""

from urllib.parse import unquote

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.v1 import audit_pb2

# The metadata in which a client states its name.
CALLER_KEY = "raftsched-caller"
# The property of `auth_context()` in which the HTTP port names the person that a trusted proxy vouches for.
PERSON_PROPERTY = "http_person"
NAME_MAX_BYTES = 256

# Properties of `auth_context()`, the best first. A certificate may have an empty subject.
_NAME_PROPERTIES = (
    ("x509_subject", audit_pb2.CALLER_PROOF_CERTIFICATE),
    ("x509_subject_alternative_name", audit_pb2.CALLER_PROOF_CERTIFICATE),
    (PERSON_PROPERTY, audit_pb2.CALLER_PROOF_PROXY),
)


def caller_of(context: RpcContext) -> audit_pb2.Caller:
    """The caller as the guard has found it, which knows tokens too."""
    known: audit_pb2.Caller | None = getattr(context, "caller", None)
    return presented_caller(context) if known is None else known


def presented_caller(context: RpcContext) -> audit_pb2.Caller:
    """A proven name comes before the client's own statement, which is kept beside it."""
    stated = next((str(value) for key, value in context.invocation_metadata() or () if key == CALLER_KEY), "")
    stated = _printable(unquote(stated))
    address = _host(context.peer())
    proven = context.auth_context()
    for key, auth_method in _NAME_PROPERTIES:
        if name := next(iter(proven.get(key, ())), b""):
            text = _printable(name.decode(errors="replace"))
            return audit_pb2.Caller(name=text, auth_method=auth_method, stated_name=stated, address=address)
    return audit_pb2.Caller(name=stated, auth_method=audit_pb2.CALLER_PROOF_STATED if stated else None, address=address)


def _printable(name: str) -> str:
    """Cuts a name short, and replaces the characters that could forge a line of a listing."""
    if not name.isprintable():
        name = "".join(character if character.isprintable() else "?" for character in name)
    return name.encode()[:NAME_MAX_BYTES].decode(errors="ignore")


def _host(peer: str) -> str:
    """The address in one of gRPC's names for a peer, such as "ipv4:10.0.0.1:5000" or "ipv6:%5B::1%5D:5000"."""
    scheme, _, rest = peer.partition(":")
    return unquote(rest.rpartition(":")[0]).strip("[]") if scheme in ("ipv4", "ipv6") else peer
