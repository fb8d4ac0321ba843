"""Decides whether a change of the grants or of the access mode is allowed.

Two rules hold. The admin of a namespace manages only grants that give no more than its own. And no change leaves a
cluster that enforces roles without an admin of all namespaces who can sign in at that moment.

The state machine makes these checks as it applies a command, so two concurrent calls cannot both pass.
"""

from collections.abc import Mapping

from raftsched.internal.v1.grants_pb2 import PutGrant, RevokeGrant, SetAccessMode, SignIn
from raftsched.model import grants
from raftsched.model.errors import InvalidField, PermissionDenied
from raftsched.v1 import access_pb2
from raftsched.v1.access_pb2 import ACCESS_MODE_ENFORCE, Grant

_ADVICE = "create one first: raftsched token create --role admin NAME"


def check_mode_change(by_name: Mapping[str, PutGrant], mode: int, change: SetAccessMode, now_ms: int) -> None:
    """Raises InvalidField for a switch to ENFORCE without an admin who can sign in."""
    if change.mode == ACCESS_MODE_ENFORCE != mode and not _has_admin(by_name, change.sign_in, now_ms):
        message = "ENFORCE would lock everybody out: no admin of all namespaces can sign in at this node"
        raise InvalidField(f"{message}; {_ADVICE}", field="mode")


def check_revocation(by_name: Mapping[str, PutGrant], mode: int, revoke: RevokeGrant, now_ms: int) -> None:
    """Raises PermissionDenied or InvalidField unless the grant, which must exist, may be revoked."""
    others = dict(by_name)
    ended = others.pop(revoke.name)
    if revoke.HasField("namespace_admin"):
        require_within(ended, revoke.namespace_admin, now_ms)
    require_successor(others, ended, mode, revoke.sign_in, now_ms, field="name")


def require_successor(
    remaining: Mapping[str, PutGrant], ended: PutGrant, mode: int, sign_in: SignIn, now_ms: int, *, field: str
) -> None:
    """Raises InvalidField if `ended` includes an admin of all namespaces, and no remaining admin can sign in.

    `ended` is the grant that is being revoked or replaced. It counts as an admin even if the proposing node does not
    accept its kind of credential, since it may be the last admin who can sign in at another node.
    """
    is_enforced = mode == ACCESS_MODE_ENFORCE or sign_in.enforces
    ends_admin = any(
        grants.is_cluster_admin(one) and not grants.has_expired(one, now_ms) for one in _affected(ended, now_ms)
    )
    if is_enforced and ends_admin and not _has_admin(remaining, sign_in, now_ms):
        message = f"this would lock everybody out: after {ended.grant.name}, no admin can sign in at this node"
        raise InvalidField(f"{message}; {_ADVICE}", field=field)


def _affected(stored: PutGrant, now_ms: int) -> list[Grant]:
    """Returns the grants that a revocation or replacement of a name affects.

    These are the name's current grant, and those of its replaced tokens that are still valid.
    """
    return [stored.grant, *(one.grant for one in stored.replaced if not grants.has_expired(one.grant, now_ms))]


def _has_admin(by_name: Mapping[str, PutGrant], sign_in: SignIn, now_ms: int) -> bool:
    accepted: dict[int, bool] = {
        access_pb2.GRANT_KIND_TOKEN: True,
        access_pb2.GRANT_KIND_CERTIFICATE: sign_in.accepts_certificates,
        access_pb2.GRANT_KIND_PERSON: sign_in.accepts_persons,
    }
    return sign_in.has_admin_token or any(
        grants.is_cluster_admin(one.grant) and accepted[one.grant.kind] and not grants.has_expired(one.grant, now_ms)
        for one in by_name.values()
    )


def keep_within(grant: Grant, own: Grant) -> None:
    """Restricts a grant that a namespace's admin creates, so that it gives no more than `own`, that admin's grant.

    Caps the new grant's rate limits and expiry in place, and narrows a viewer's or operator's "all queues" to the
    queues of `own`. Raises PermissionDenied if the new grant is not for a token, or still names a queue that `own`
    lacks.
    """
    if grant.kind != access_pb2.GRANT_KIND_TOKEN:
        raise PermissionDenied("Only an admin of all namespaces may manage the role of a person or a certificate.")
    if grants.ANY in grant.queues and grants.ROLES[grant.role].has_all_queues:
        grant.queues[:] = own.queues
    if others := [queue for queue in grant.queues if not grants.allows_queue(own, queue)]:
        raise PermissionDenied(f"{own.name} may not use the queue {others[0]}, so it cannot manage a token for it.")
    grant.calls_per_s = min(grant.calls_per_s, own.calls_per_s)
    of_workers = grants.DEFAULT_WORKER_STREAMS if grants.ROLES[grant.role].is_for_workers else 0
    grant.streams = min(grant.streams, max(own.streams, of_workers))
    if grants.end_ms(grant) > grants.end_ms(own):
        grant.expire_time.CopyFrom(own.expire_time)


def require_within(ended: PutGrant, own: Grant, now_ms: int) -> None:
    """Raises PermissionDenied unless a namespace's admin, whose grant is `own`, could have given all of `ended`."""
    for grant in _affected(ended, now_ms):
        _require_could_give(grant, own)


def _require_could_give(grant: Grant, own: Grant) -> None:
    given = Grant()
    given.CopyFrom(grant)
    keep_within(given, own)
    if grant.role == access_pb2.ROLE_VIEWER or grants.ANY in own.queues:
        # The narrowed list allows the same: a viewer starts no work, and "*" includes every queue.
        given.queues[:] = grant.queues
    if given != grant:
        raise PermissionDenied(
            f"A token of {grant.name} has more queues, higher limits or a later expiry than {own.name} may give, so"
            " only an admin of all namespaces may revoke or replace it."
        )
