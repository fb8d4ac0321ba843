"""Authenticates a caller, and finds its grant: its role, with the namespace and queues that the role covers.

A caller is identified by a bearer token, by a trusted proxy that names a person, or by a client certificate. The guard
calls `identify` before any other check, so this code handles untrusted input.
"""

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
# The caller names that the audit trail shows for the tokens in a node's own files.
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
    """A caller, with either its grant or the error that says why it has none."""

    caller: audit_pb2.Caller
    grant: Grant | None = None
    refusal: RaftschedError | None = None
    # The caller presented a credential that this node does not know. A more recent state might have a grant for it.
    is_unknown: bool = False


def node_tokens(by_name: Mapping[str, str]) -> dict[bytes, Grant]:
    """Returns the grants of the tokens in a node's own files, by token hash. These grants have no rate limits."""
    return {
        grants.token_hash(token): Grant(
            name=name, kind=access_pb2.GRANT_KIND_TOKEN, role=NODE_TOKEN_ROLES[name], queues=[grants.ANY]
        )
        for name, token in by_name.items()
        if token
    }


def bearer_token(header: str) -> str:
    """Returns the bearer token in an Authorization header, or "" if there is none."""
    scheme, _, token = header.strip(" \t").partition(" ")
    return token.strip(" \t") if scheme.lower() == "bearer" and token.isascii() else ""


def identify(
    context: RpcContext, access_state: AccessState, node_grants: Mapping[bytes, Grant], now_ms: Callable[[], int]
) -> Identity:
    """Returns the caller's identity. A known token takes precedence over the name from a proxy or a certificate.

    `access_state` has the replicated grants, and `node_grants` those of the tokens in the node's own files. Error
    messages never quote a token.
    """
    caller = presented_caller(context)
    header = next((str(value) for key, value in context.invocation_metadata() or () if key == AUTHORIZATION_KEY), "")
    # Tokens are looked up by hash, so the lookup's timing reveals nothing about any token.
    hashed = grants.token_hash(token) if (token := bearer_token(header)) else b""
    if (grant := node_grants.get(hashed) or access_state.by_hash.get(hashed)) is not None:
        if caller.proof == audit_pb2.CALLER_PROOF_STATED:
            caller.stated_name = caller.name
        caller.name, caller.proof = grant.name, audit_pb2.CALLER_PROOF_TOKEN
    # An unknown token from a proxy is ignored: the proxy may be forwarding a token of its own single sign-on.
    elif token and caller.proof != audit_pb2.CALLER_PROOF_PROXY:
        return Identity(caller, None, Unauthenticated("The token is unknown, or has been revoked."), is_unknown=True)
    elif (kind := _GRANT_KIND_BY_AUTH_METHOD.get(caller.proof)) is None:
        return Identity(caller, None, Unauthenticated("Send a token in the header Authorization: Bearer TOKEN."))
    elif (grant := _grant_of_name(context, access_state, kind, caller.name)) is None:
        is_person = kind == access_pb2.GRANT_KIND_PERSON
        refusal = (
            PermissionDenied(f"{caller.name} has no role; ask an admin for one.")
            if is_person
            else Unauthenticated(f"The certificate {caller.name} has no role; send a token.")
        )
        return Identity(caller, None, refusal, is_unknown=True)
    if grant.HasField("expire_time") and grants.has_expired(grant, now_ms()):
        if grant != access_state.find(grant.kind, grant.name):
            return Identity(caller, None, Unauthenticated(f"This token of {grant.name} has been replaced."))
        return Identity(caller, None, Unauthenticated(f"The grant {grant.name} has expired."))
    return Identity(caller, grant)


def _grant_of_name(context: RpcContext, access_state: AccessState, kind: int, shown_name: str) -> Grant | None:
    """Returns the grant of a person or certificate, or None. A person without a grant gets the grant named "*", if any.

    `shown_name` is the caller's name as the audit trail shows it: truncated, and with unprintable characters replaced.
    That could turn one caller's name into another's, so it selects a grant only if it equals the authenticated name
    exactly.
    """
    proven = context.auth_context()
    keys = (PERSON_PROPERTY, "x509_subject", "x509_subject_alternative_name")
    is_exact = any(shown_name.encode() in proven.get(key, ()) for key in keys)
    own = access_state.find(kind, shown_name) if is_exact else None
    return own or (access_state.find(kind, grants.ANY) if kind == access_pb2.GRANT_KIND_PERSON else None)
