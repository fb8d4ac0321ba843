"""Tokens, roles and the access mode."""

from dataclasses import field
from datetime import datetime
from enum import StrEnum

from raftsched.client.audit import Caller, caller_value
from raftsched.client.messages.fields import enum_value, optional_time, time_value
from raftsched.client.messages.frozen import frozen
from raftsched.v1 import access_pb2


class Role(StrEnum):
    """Each of VIEWER, OPERATOR, EDITOR and ADMIN contains the one before."""

    UNSPECIFIED = "UNSPECIFIED"
    VIEWER = "VIEWER"
    OPERATOR = "OPERATOR"
    EDITOR = "EDITOR"
    ADMIN = "ADMIN"
    WORKER = "WORKER"


class AccessMode(StrEnum):
    """Whether the nodes check their callers."""

    UNSPECIFIED = "UNSPECIFIED"
    OPEN = "OPEN"  # every caller may do everything
    OBSERVE = "OBSERVE"  # likewise, but the nodes note the callers that they would refuse
    ENFORCE = "ENFORCE"


class GrantKind(StrEnum):
    """The holder of a role."""

    UNSPECIFIED = "UNSPECIFIED"
    TOKEN = "TOKEN"
    CERTIFICATE = "CERTIFICATE"
    PERSON = "PERSON"


@frozen(kw_only=True)
class Grant:
    """A role, and its holder."""

    name: str
    kind: GrantKind
    role: Role
    # Empty: all namespaces.
    namespace: str
    # "*" stands for all.
    queues: tuple[str, ...]
    expire_time: datetime | None
    note: str
    calls_per_s: int
    streams: int
    create_time: datetime | None


@frozen(kw_only=True)
class NewToken:
    """A token, which nobody can show again, and its grant."""

    token: str = field(repr=False)
    grant: Grant


@frozen(kw_only=True)
class Identity:
    """A caller as one node sees it. `calls` names the methods of the API that it may call."""

    caller: Caller
    grant: Grant | None
    mode: AccessMode
    calls: tuple[str, ...]


@frozen(kw_only=True)
class Refusal:
    """The calls of one caller to one method that one node has refused, or would have refused."""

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


def identity_value(answer: access_pb2.WhoAmIResponse) -> Identity:
    return Identity(
        caller=caller_value(answer.caller),
        grant=grant_value(answer.grant) if answer.HasField("grant") else None,
        mode=enum_value(AccessMode, access_pb2.AccessMode.Name, answer.mode, "ACCESS_MODE_"),
        calls=tuple(answer.calls),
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
