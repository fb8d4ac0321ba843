"""The values of access control: roles, grants, tokens and the access mode."""

from dataclasses import field
from datetime import datetime

from raftsched.client.enums.access import AccessMode as AccessMode
from raftsched.client.enums.access import GrantKind as GrantKind
from raftsched.client.enums.access import Role as Role
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.frozen import frozen
from raftsched.client.types.audit import Caller
from raftsched.v1 import access_pb2


@frozen(kw_only=True)
class Grant:
    """A role given to a token, a client certificate or a person. `Client.create_token` explains the fields."""

    name: str
    kind: GrantKind
    role: Role
    # The namespace in which the role applies; empty for all namespaces.
    namespace: str
    # The queues that the principal may use; "*" means all.
    queues: tuple[str, ...]
    expire_time: datetime | None
    note: str
    calls_per_s: int
    streams: int
    create_time: datetime | None
    # Whether `expire_time` had passed when the grant was listed.
    expired: bool = False
    # A token that this grant has replaced is valid until then.
    overlap_end_time: datetime | None = None


@frozen(kw_only=True)
class NewToken:
    """A newly created token and its grant. The cluster stores only a hash, so the token cannot be shown again."""

    token: str = field(repr=False)
    grant: Grant


@frozen(kw_only=True)
class Identity:
    """A caller's identity as one node sees it. `calls` lists the API methods that the caller may call."""

    caller: Caller
    grant: Grant | None
    mode: AccessMode
    calls: tuple[str, ...]
    # The cluster's level.
    level: int = 0


@frozen(kw_only=True)
class Refusal:
    """A count of one caller's calls to one method that a node has rejected, or would have rejected in OBSERVE mode."""

    node: int
    caller: Caller
    call: str
    message: str
    count: int
    last_time: datetime


def grant_value(grant: access_pb2.Grant) -> Grant:
    return from_message(Grant, grant)


def identity_value(answer: access_pb2.WhoAmIResponse) -> Identity:
    return from_message(Identity, answer)


def refusal_value(node: int, refusal: access_pb2.Refusal) -> Refusal:
    return from_message(Refusal, refusal, node=node)
