"""Evaluates grants: their roles, queues, expiry and quotas.

A grant gives a role to a token, a client certificate or a person, optionally restricted to a namespace and queues.
"""

import hashlib
import math
from typing import NamedTuple

from raftsched.model.alerts import ms_of
from raftsched.model.errors import InvalidField, PermissionDenied
from raftsched.model.limits import DAY_MS
from raftsched.v1.access_pb2 import (
    ROLE_ADMIN,
    ROLE_APPLICATION,
    ROLE_EDITOR,
    ROLE_HOST,
    ROLE_OPERATOR,
    ROLE_VIEWER,
    ROLE_WORKER,
    Grant,
    Role,
)

# The wildcard in a grant's queues, in the name of a grant for persons, and for the namespace that a worker serves.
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


class RoleTraits(NamedTuple):
    """What a role means."""

    # The other roles whose calls it may make.
    includes: tuple[int, ...] = ()
    # Whether a grant without queues gets all of them. That is only for roles that can neither create nor lease work.
    has_all_queues: bool = False
    # Whether a fleet of workers shares the role's token, which therefore needs many streams.
    is_for_workers: bool = False


# The numbers of the roles have no order. Only this table says which role includes which.
ROLES: dict[int, RoleTraits] = {
    ROLE_VIEWER: RoleTraits(has_all_queues=True),
    ROLE_OPERATOR: RoleTraits((ROLE_VIEWER,), has_all_queues=True),
    ROLE_EDITOR: RoleTraits((ROLE_VIEWER, ROLE_OPERATOR)),
    ROLE_ADMIN: RoleTraits((ROLE_VIEWER, ROLE_OPERATOR, ROLE_EDITOR, ROLE_WORKER, ROLE_APPLICATION)),
    ROLE_WORKER: RoleTraits(is_for_workers=True),
    ROLE_APPLICATION: RoleTraits((ROLE_VIEWER, ROLE_OPERATOR, ROLE_EDITOR, ROLE_WORKER), is_for_workers=True),
    ROLE_HOST: RoleTraits(),
}


def require_known_role(role: int) -> None:
    """Raises InvalidField unless the role exists."""
    if role not in ROLES:
        *others, last = (role_name(one).upper() for one in ROLES)
        raise InvalidField(f"must be {', '.join(others)} or {last}", field="grant.role")


def token_hash(token: str) -> bytes:
    """Returns the hash under which a token is stored. Tokens are long and random, so a fast hash is safe."""
    return hashlib.sha256(token.encode(errors="replace")).digest()


def has_role(grant: Grant, needed: int) -> bool:
    """Whether the grant's role is `needed`, or includes it."""
    return grant.role == needed or needed in ROLES[grant.role].includes


def is_cluster_admin(grant: Grant) -> bool:
    return grant.role == ROLE_ADMIN and not grant.namespace


def allows_queue(grant: Grant, queue: str) -> bool:
    return ANY in grant.queues or queue in grant.queues


def is_confined(grant: Grant) -> bool:
    """Whether the grant is restricted to one namespace or to certain queues."""
    return bool(grant.namespace) or ANY not in grant.queues


def served_namespace(named: str, grant: Grant | None) -> str:
    """Returns the namespace that a worker serves, or "" for all. `named` is its `Hello.served_namespace`.

    Raises PermissionDenied for a namespace outside the grant. That holds in every access mode.
    """
    if grant is not None and grant.namespace:
        if named not in ("", ANY, "default", grant.namespace):
            raise PermissionDenied(f"{grant.name} has a role only in the namespace {grant.namespace}, not in {named}.")
        return grant.namespace
    follows_token = named == "default" and grant is not None and grant.role == ROLE_HOST
    return "" if named == ANY or follows_token else named


def end_ms(grant: Grant) -> float:
    """Returns the time at which the grant expires, or infinity."""
    return ms_of(grant.expire_time) if grant.HasField("expire_time") else math.inf


def has_expired(grant: Grant, now_ms: int) -> bool:
    return end_ms(grant) <= now_ms


def fill_defaults(grant: Grant) -> None:
    """Fills in the default queues and quotas."""
    traits = ROLES[grant.role]
    if not grant.queues:
        grant.queues.append(ANY if traits.has_all_queues or is_cluster_admin(grant) else "default")
    grant.calls_per_s = grant.calls_per_s or DEFAULT_CALLS_PER_S
    grant.streams = grant.streams or (DEFAULT_WORKER_STREAMS if traits.is_for_workers else DEFAULT_STREAMS)


def role_name(role: int) -> str:
    return Role.Name(role).removeprefix("ROLE_").lower()
