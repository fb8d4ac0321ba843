"""Evaluates grants: their roles, queues, expiry and quotas.

A grant gives a role to a token, a client certificate or a person, optionally restricted to a namespace and queues.
"""

import hashlib
import math

from raftsched.model.alerts import ms_of
from raftsched.model.limits import DAY_MS
from raftsched.v1.access_pb2 import ROLE_ADMIN, ROLE_OPERATOR, ROLE_VIEWER, ROLE_WORKER, Grant, Role

# The wildcard in a grant's queues, and in the name of a grant for persons.
ANY = "*"
GRANTS_MAX = 10_000
NAME_MAX_LENGTH = 200
NOTE_MAX_LENGTH = 500
DEFAULT_CALLS_PER_S = 5_000
DEFAULT_STREAMS = 200
DEFAULT_WORKER_STREAMS = 10_000
HASH_BYTES = 32
# The longest time for which a replaced token stays valid, and the number of such tokens that one name may have.
OVERLAP_MAX_MS = 366 * DAY_MS
OVERLAPPING_MAX = 10


def token_hash(token: str) -> bytes:
    """Returns the hash under which a token is stored. Tokens are long and random, so a fast hash is safe."""
    return hashlib.sha256(token.encode(errors="replace")).digest()


def has_role(grant: Grant, needed: int) -> bool:
    """Whether the grant includes the role `needed`.

    The roles viewer, operator, editor and admin each include those before them. The worker role is separate: it
    includes no other, and only an admin includes it.
    """
    if ROLE_WORKER in (grant.role, needed):
        return grant.role in (needed, ROLE_ADMIN)
    return grant.role >= needed


def is_cluster_admin(grant: Grant) -> bool:
    return grant.role == ROLE_ADMIN and not grant.namespace


def allows_queue(grant: Grant, queue: str) -> bool:
    return ANY in grant.queues or queue in grant.queues


def is_confined(grant: Grant) -> bool:
    """Whether the grant is restricted to one namespace or to certain queues."""
    return bool(grant.namespace) or ANY not in grant.queues


def end_ms(grant: Grant) -> float:
    """Returns the time at which the grant expires, or infinity."""
    return ms_of(grant.expire_time) if grant.HasField("expire_time") else math.inf


def has_expired(grant: Grant, now_ms: int) -> bool:
    return end_ms(grant) <= now_ms


def fill_defaults(grant: Grant) -> None:
    """Fills in the default queues and quotas.

    Viewers, operators and cluster admins default to all queues. The other roles can create or lease work, so they
    default to the queue "default" alone.
    """
    if not grant.queues:
        has_all = grant.role in (ROLE_VIEWER, ROLE_OPERATOR) or is_cluster_admin(grant)
        grant.queues.append(ANY if has_all else "default")
    grant.calls_per_s = grant.calls_per_s or DEFAULT_CALLS_PER_S
    grant.streams = grant.streams or (DEFAULT_WORKER_STREAMS if grant.role == ROLE_WORKER else DEFAULT_STREAMS)


def role_name(role: int) -> str:
    return Role.Name(role).removeprefix("ROLE_").lower()
