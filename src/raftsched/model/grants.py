"""The meaning of a grant: its roles, queues, expiry and limits."""

import hashlib

from raftsched.v1.access_pb2 import ROLE_ADMIN, ROLE_OPERATOR, ROLE_VIEWER, ROLE_WORKER, Grant, Role

# Stands for all queues, and for every person.
ANY = "*"
GRANTS_MAX = 10_000
NAME_MAX_LENGTH = 200
NOTE_MAX_LENGTH = 500
DEFAULT_CALLS_PER_S = 5_000
DEFAULT_STREAMS = 200
DEFAULT_WORKER_STREAMS = 10_000
HASH_BYTES = 32


def token_hash(token: str) -> bytes:
    """Tokens are random and long, so a fast hash is safe."""
    return hashlib.sha256(token.encode(errors="replace")).digest()


def has_role(grant: Grant, needed: int) -> bool:
    """An admin has every role. A worker has no other."""
    if ROLE_WORKER in (grant.role, needed):
        return grant.role in (needed, ROLE_ADMIN)
    return grant.role >= needed


def is_cluster_admin(grant: Grant) -> bool:
    return grant.role == ROLE_ADMIN and not grant.namespace


def allows_queue(grant: Grant, queue: str) -> bool:
    return ANY in grant.queues or queue in grant.queues


def is_confined(grant: Grant) -> bool:
    """Whether some namespace or queue is closed to the holder."""
    return bool(grant.namespace) or ANY not in grant.queues


def has_expired(grant: Grant, now_ms: int) -> bool:
    return grant.HasField("expire_time") and grant.expire_time.ToMilliseconds() <= now_ms


def fill_defaults(grant: Grant) -> None:
    """A role that brings its own code, or takes executions away, gets no queue but "default" unless it is named."""
    if not grant.queues:
        has_all = grant.role in (ROLE_VIEWER, ROLE_OPERATOR) or is_cluster_admin(grant)
        grant.queues.append(ANY if has_all else "default")
    grant.calls_per_s = grant.calls_per_s or DEFAULT_CALLS_PER_S
    grant.streams = grant.streams or (DEFAULT_WORKER_STREAMS if grant.role == ROLE_WORKER else DEFAULT_STREAMS)


def role_name(role: int) -> str:
    return Role.Name(role).removeprefix("ROLE_").lower()
