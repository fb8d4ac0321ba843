"""Extracts the caller's name and address from a call's context, for the audit trail and for authorization.

A name is either authenticated, by a client certificate or a trusted proxy, or merely stated by the client in a header.
Bearer tokens are handled in `api/access/identities.py`.
"""

from functools import lru_cache
from urllib.parse import unquote

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.v1 import audit_pb2

# The metadata key under which a client may state its name. The name is not verified.
CALLER_KEY = "raftsched-caller"
# The `auth_context()` property in which the HTTP port passes the person that a trusted proxy has authenticated.
PERSON_PROPERTY = "http_person"
NAME_MAX_BYTES = 256

# The `auth_context()` properties that have an authenticated name, in order of preference. A certificate's subject may
# be empty, so its alternative name is the fallback.
_NAME_PROPERTIES = (
    ("x509_subject", audit_pb2.CALLER_PROOF_CERTIFICATE),
    ("x509_subject_alternative_name", audit_pb2.CALLER_PROOF_CERTIFICATE),
    (PERSON_PROPERTY, audit_pb2.CALLER_PROOF_PROXY),
)


def caller_of(context: RpcContext) -> audit_pb2.Caller:
    """Returns the caller that authorization has identified, possibly by a token. Falls back to `presented_caller`."""
    known: audit_pb2.Caller | None = getattr(context, "caller", None)
    return presented_caller(context) if known is None else known


def presented_caller(context: RpcContext) -> audit_pb2.Caller:
    """Returns the caller, ignoring tokens. If it has an authenticated name, its stated name goes into `stated_name`."""
    stated = next((str(value) for key, value in context.invocation_metadata() or () if key == CALLER_KEY), "")
    proven = context.auth_context()
    names = tuple([next(iter(proven.get(key, ())), b"") for key, _ in _NAME_PROPERTIES])
    return audit_pb2.Caller.FromString(_serialized_caller(stated, context.peer(), names))


@lru_cache(maxsize=2_048)
def _serialized_caller(stated: str, peer: str, names: tuple[bytes, ...]) -> bytes:
    stated = _printable(unquote(stated))
    caller = audit_pb2.Caller(name=stated, proof=audit_pb2.CALLER_PROOF_STATED if stated else None, address=_host(peer))
    for name, (_, auth_method) in zip(names, _NAME_PROPERTIES, strict=True):
        if name:
            caller.name, caller.proof, caller.stated_name = (
                _printable(name.decode(errors="replace")),
                auth_method,
                stated,
            )
            break
    return caller.SerializeToString()


def _printable(name: str) -> str:
    """Truncates a name, and replaces unprintable characters, with which a caller could forge lines in a listing."""
    if not name.isprintable():
        name = "".join(character if character.isprintable() else "?" for character in name)
    return name.encode()[:NAME_MAX_BYTES].decode(errors="ignore")


def _host(peer: str) -> str:
    """Returns the host in a gRPC peer string such as "ipv4:10.0.0.1:5000" or "ipv6:%5B::1%5D:5000"."""
    scheme, _, rest = peer.partition(":")
    return unquote(rest.rpartition(":")[0]).strip("[]") if scheme in ("ipv4", "ipv6") else peer
