"""Validates a requested grant. The command line uses it too, so it imports nothing of the state machine."""

import re

from raftsched.api.access.identities import NODE_TOKEN_ROLES
from raftsched.inputs import validate
from raftsched.model import grants, limits
from raftsched.model.errors import InvalidField
from raftsched.v1 import access_pb2
from raftsched.v1.access_pb2 import Grant

LONGEST_LIFE_MS = 36_500 * limits.DAY_MS


def validated_grant(request: access_pb2.CreateGrantRequest, now_ms: int) -> Grant:
    """Validates the requested grant, and returns a copy with defaults filled in. Raises InvalidField."""
    grant = Grant()
    grant.CopyFrom(request.grant)
    grant.kind = grant.kind or access_pb2.GRANT_KIND_TOKEN
    check_name(grant.name, "grant.name")
    if grant.name in NODE_TOKEN_ROLES or (grant.name == grants.ANY and grant.kind != access_pb2.GRANT_KIND_PERSON):
        raise InvalidField(f"{grant.name} is reserved; choose another name", field="grant.name")
    grants.require_known_role(grant.role)
    if grant.kind not in access_pb2.GrantKind.values():
        raise InvalidField("must be TOKEN, CERTIFICATE or PERSON", field="grant.kind")
    if grant.namespace == grants.ANY:
        grant.namespace = ""
    elif grant.namespace:
        validate.check_namespace(grant.namespace, "grant.namespace")
    if len(grant.queues) > limits.SESSION_QUEUES_MAX:
        raise InvalidField(f"at most {limits.SESSION_QUEUES_MAX} queues are allowed", field="grant.queues")
    for queue in set(grant.queues) - {grants.ANY}:
        validate.check_queue(queue, "grant.queues")
    if grants.is_cluster_admin(grant) and grant.queues and grants.ANY not in grant.queues:
        message = "cannot restrict an admin of all namespaces, who may create any token; give the queue *"
        raise InvalidField(message, field="grant.queues")
    validate.check_text(grant.note, grants.NOTE_MAX_LENGTH, "grant.note")
    for field, _ in grant.ListFields():
        if field.name in ("create_time", "expired", "overlap_end_time"):
            raise InvalidField("set by the server only; leave it unset", field=f"grant.{field.name}")
    if request.token_sha256 and not re.fullmatch(r"[0-9a-fA-F]{64}", request.token_sha256):
        raise InvalidField("must be 64 hexadecimal digits", field="token_sha256")
    if request.never_expires and (request.HasField("expires_in") or grant.HasField("expire_time")):
        raise InvalidField("contradicts expires_in and grant.expire_time; set only one of them", field="never_expires")
    if request.HasField("expires_in"):
        if grant.HasField("expire_time"):
            raise InvalidField("contradicts grant.expire_time; set only one of them", field="expires_in")
        life_ms = validate.duration_ms(request.expires_in, "expires_in", low_ms=1_000, high_ms=LONGEST_LIFE_MS)
        grant.expire_time.FromMilliseconds(now_ms + life_ms)
    elif grant.HasField("expire_time") and validate.timestamp_ms(grant.expire_time, "grant.expire_time") <= now_ms:
        raise InvalidField("lies in the past", field="grant.expire_time")
    grants.fill_defaults(grant)
    return grant


def check_name(name: str, field: str) -> None:
    if not (1 <= len(name) <= grants.NAME_MAX_LENGTH and name.isprintable() and name == name.strip()):
        message = f"must have 1–{grants.NAME_MAX_LENGTH} printable characters, and no blank at either end"
        raise InvalidField(message, field=field)
