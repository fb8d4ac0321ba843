"""Finds out who makes a call, and with which grant. This code reads the bytes of strangers."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from raftsched.api.calls.callers import PERSON_PROPERTY, presented_caller
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.model import grants
from raftsched.model.errors import PermissionDenied, RaftschedError, Unauthenticated
from raftsched.state.memory.access import AccessState
from raftsched.v1 import access_pb2, audit_pb2
from raftsched.v1.access_pb2 import Grant

AUTHORIZATION_KEY = "authorization"
# The names under which the audit trail shows the tokens from a node's files.
NODE_ADMIN, HTTP_WRITE, HTTP_READ = "node-admin", "write", "read"
NODE_TOKEN_ROLES = {
    NODE_ADMIN: access_pb2.ROLE_ADMIN,
    HTTP_WRITE: access_pb2.ROLE_ADMIN,
    HTTP_READ: access_pb2.ROLE_VIEWER,
}

_GRANT_KIND_BY_AUTH_METHOD: dict[int, int] = {
    audit_pb2.CALLER_PROOF_CERTIFICATE: access_pb2.GRANT_KIND_CERTIFICATE,
    audit_pb2.CALLER_PROOF_PROXY: access_pb2.GRANT_KIND_PERSON,
}


@dataclass(frozen=True, slots=True)
class Identity:
    """A caller with either its grant, or the reason why it has none."""

    caller: audit_pb2.Caller
    grant: Grant | None = None
    refusal: RaftschedError | None = None
    # The caller has shown something that a newer state might know.
    is_unknown: bool = False


def node_tokens(by_name: Mapping[str, str]) -> dict[bytes, Grant]:
    """The grants of the tokens from a node's files, by their hashes. They have no limits of their own."""
    return {
        grants.token_hash(token): Grant(
            name=name, kind=access_pb2.GRANT_KIND_TOKEN, role=NODE_TOKEN_ROLES[name], queues=[grants.ANY]
        )
        for name, token in by_name.items()
        if token
    }


def bearer_token(header: str) -> str:
    """The token in an Authorization header; empty if it has none."""
    scheme, _, token = header.strip(" \t").partition(" ")
    return token.strip(" \t") if scheme.lower() == "bearer" and token.isascii() else ""


def identify(
    context: RpcContext, book: AccessState, node_grants: Mapping[bytes, Grant], now_ms: Callable[[], int]
) -> Identity:
    """A token comes before a person, and a person before a certificate. Messages never quote a token."""
    caller = presented_caller(context)
    header = next((str(value) for key, value in context.invocation_metadata() or () if key == AUTHORIZATION_KEY), "")
    # The time of a lookup by hash tells nothing about any token.
    hashed = grants.token_hash(token) if (token := bearer_token(header)) else b""
    if (grant := node_grants.get(hashed) or book.by_hash.get(hashed)) is not None:
        stated = caller.name if caller.proof == audit_pb2.CALLER_PROOF_STATED else caller.stated_name
        caller.name, caller.proof, caller.stated_name = grant.name, audit_pb2.CALLER_PROOF_TOKEN, stated
    # A proxy may pass on a token of its own single sign-on.
    elif token and caller.proof != audit_pb2.CALLER_PROOF_PROXY:
        return Identity(caller, None, Unauthenticated("The token is unknown, or has been revoked."), is_unknown=True)
    elif (kind := _GRANT_KIND_BY_AUTH_METHOD.get(caller.proof)) is None:
        return Identity(caller, None, Unauthenticated("Send a token in the header Authorization: Bearer TOKEN."))
    elif (grant := _grant_of_name(context, book, kind, caller.name)) is None:
        is_person = kind == access_pb2.GRANT_KIND_PERSON
        refusal = (
            PermissionDenied(f"{caller.name} has no role; ask an admin for one.")
            if is_person
            else Unauthenticated(f"The certificate {caller.name} has no role; send a token.")
        )
        return Identity(caller, None, refusal, is_unknown=True)
    if grant.HasField("expire_time") and grants.has_expired(grant, now_ms()):
        return Identity(caller, None, Unauthenticated(f"The grant {grant.name} has expired."))
    return Identity(caller, grant)


def _grant_of_name(context: RpcContext, book: AccessState, kind: int, shown_name: str) -> Grant | None:
    """The name must be the caller's to the letter: the shown name may have been cut short or cleaned."""
    proven = context.auth_context()
    keys = (PERSON_PROPERTY, "x509_subject", "x509_subject_alternative_name")
    is_exact = any(shown_name.encode() in proven.get(key, ()) for key in keys)
    own = book.find(kind, shown_name) if is_exact else None
    return own or (book.find(kind, grants.ANY) if kind == access_pb2.GRANT_KIND_PERSON else None)
