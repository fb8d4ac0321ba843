"""The values of access control: roles, grants, tokens and the access mode."""

from dataclasses import field
from datetime import datetime
from enum import StrEnum

from raftsched.client.audit import Caller, caller_value
from raftsched.client.messages.fields import enum_value, optional_time, time_value
from raftsched.client.messages.frozen import frozen
from raftsched.v1 import access_pb2


class Role(StrEnum):
    """A set of calls that a caller may make.

    VIEWER, OPERATOR, EDITOR and ADMIN each include all permissions of the previous role. WORKER is the role of worker
    processes.
    """

    UNSPECIFIED = "UNSPECIFIED"
    VIEWER = "VIEWER"
    OPERATOR = "OPERATOR"
    EDITOR = "EDITOR"
    ADMIN = "ADMIN"
    WORKER = "WORKER"


class AccessMode(StrEnum):
    """Whether the nodes enforce roles."""

    UNSPECIFIED = "UNSPECIFIED"
    OPEN = "OPEN"  # Every caller may do everything.
    OBSERVE = "OBSERVE"  # Every call is allowed, but the nodes record the calls that ENFORCE would reject.
    ENFORCE = "ENFORCE"


class GrantKind(StrEnum):
    """The kind of principal that a grant gives its role to."""

    UNSPECIFIED = "UNSPECIFIED"
    TOKEN = "TOKEN"
    CERTIFICATE = "CERTIFICATE"
    PERSON = "PERSON"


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
    return Grant(
        name=grant.name,
        kind=enum_value(GrantKind, access_pb2.GrantKind.Name, grant.kind, "GRANT_KIND_"),
        role=enum_value(Role, access_pb2.Role.Name, grant.role, "ROLE_"),
        namespace=grant.namespace,
        queues=tuple(grant.queues),
        expire_time=optional_time(grant, "expire_time"),
        note=grant.note,
        calls_per_s=grant.calls_per_s,
        streams=grant.streams,
        create_time=optional_time(grant, "create_time"),
    )


def identity_value(answer: access_pb2.WhoAmIResponse) -> Identity:  # released name
    response = answer  # released name
    return Identity(
        caller=caller_value(response.caller),
        grant=grant_value(response.grant) if response.HasField("grant") else None,
        mode=enum_value(AccessMode, access_pb2.AccessMode.Name, response.mode, "ACCESS_MODE_"),
        calls=tuple(response.calls),
    )


def refusal_value(node: int, refusal: access_pb2.Refusal) -> Refusal:
    return Refusal(
        node=node,
        caller=caller_value(refusal.caller),
        call=refusal.call,
        message=refusal.message,
        count=refusal.count,
        last_time=time_value(refusal.last_time),
    )
