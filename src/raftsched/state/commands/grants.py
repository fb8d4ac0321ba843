"""Applies PutGrant, RevokeGrant and SetAccessMode.

A grant gives a role to a token, a certificate or a person. The state machine stores grants, and the API layer enforces
them. The state machine also keeps these invariants, whatever the order of concurrent calls:

* A cluster that enforces roles keeps an admin who can sign in (`model/grant_changes.py`).
* A token that was revoked or replaced gets no new grant, unless the command says `reinstate`. A command from a node of
  an earlier release may also complete a replacement in two calls (`_completes_replacement`).
"""

from dataclasses import replace

from raftsched.internal.v1 import grants_pb2
from raftsched.model import grant_changes, grants
from raftsched.model.alerts import to_timestamp
from raftsched.model.errors import GrantNotFound, InvalidField, NameTaken
from raftsched.model.limits import DAY_MS
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done
from raftsched.store import keys
from raftsched.store.meta import meta_keys
from raftsched.v1 import access_pb2

_SECOND_CALL_WITHIN_MS = 30_000
# How long a grant stays after its expiry, so that its user and the admins can see why it has stopped working.
KEPT_MS = 30 * DAY_MS


def apply_put_grant(context: ApplyContext, command: grants_pb2.PutGrant) -> Done:
    """Stores a grant, possibly in place of the one with its name. Raises InvalidField, NameTaken or PermissionDenied.

    A replacement that changes nothing writes nothing, so a deployment may repeat it without ending any stream.
    """
    access, name, token = context.access, command.grant.name, command.token_sha256
    _check(command)
    # This comes before NameTaken, to which a script may respond by revoking the name's valid token.
    revoked = context.writer.get(context.tables.meta, meta_keys.META_REVOKED_TOKEN + token)
    if revoked is not None and not (command.reinstate or _completes_replacement(context, command, revoked)):
        message = "this token has been revoked or replaced; make a new token, or ask to reinstate it (--reinstate)"
        raise InvalidField(message, field="token_sha256")
    old = access.by_name.get(name)
    if old is not None:
        _check_replaceable(context, command, old)
    if token in access.by_hash and (owner := access.by_hash[token].name) != name:
        is_current = access.by_name[owner].token_sha256 == token
        what = "another grant's token" if is_current else "a token that was revoked or replaced under another name"
        raise InvalidField(f"is the hash of {what}; make a new token", field="token_sha256")
    is_full = old is None and len(access.by_name) >= grants.GRANTS_MAX
    if is_full and not forget_expired(context, context.now_ms, 1):
        raise InvalidField(f"there are {grants.GRANTS_MAX:,} grants already; revoke one first", field="grant")
    command.grant.create_time.FromMilliseconds(context.now_ms)
    new = grants_pb2.PutGrant(grant=command.grant, token_sha256=token)
    if old is not None:
        new.replaced.extend(_overlapping(context, command, old))
        if (old.grant.kind, old.token_sha256) == (new.grant.kind, token):
            new.grant.create_time.CopyFrom(old.grant.create_time)
        grant_changes.require_successor(
            {**access.by_name, name: new}, old, access.mode, command.sign_in, context.now_ms, field="replace"
        )
        if old.token_sha256 != token:
            _remember_revoked(context, old.token_sha256, b"")
    if revoked is not None:
        context.writer.delete(context.tables.meta, meta_keys.META_REVOKED_TOKEN + token)
    if new != old:
        _store(context, new)
    return Done()


def apply_revoke_grant(context: ApplyContext, command: grants_pb2.RevokeGrant) -> Done:
    """Deletes a grant, together with the replaced tokens that are still valid under its name.

    Raises GrantNotFound, also if the command names a namespace other than the grant's. Also raises InvalidField and
    PermissionDenied.
    """
    others = dict(context.access.by_name)
    stored = others.pop(command.name, None)
    if stored is None or command.namespace not in ("", stored.grant.namespace):
        raise GrantNotFound(field="name")
    grant_changes.check_revocation(context.access.by_name, context.access.mode, command, context.now_ms)
    former = grants_pb2.PutGrant(grant=stored.grant)
    former.grant.create_time.FromMilliseconds(context.now_ms)
    _remember_revoked(context, stored.token_sha256, former.SerializeToString(deterministic=True))
    context.writer.delete(context.tables.meta, grant_key(command.name))
    context.access = replace(context.access, by_name=others)
    return Done()


def apply_set_access_mode(context: ApplyContext, command: grants_pb2.SetAccessMode) -> Done:
    """Sets whether roles are ignored, only observed, or enforced. Raises InvalidField."""
    if not command.mode or command.mode not in access_pb2.AccessMode.values():
        raise InvalidField("must be OPEN, OBSERVE or ENFORCE", field="mode")
    grant_changes.check_mode_change(context.access.by_name, context.access.mode, command, context.now_ms)
    if command.mode != context.access.mode:
        context.writer.put(context.tables.meta, meta_keys.META_ACCESS_MODE, bytes((command.mode,)))
        context.access = replace(context.access, mode=command.mode)
    return Done()


def forget_expired(context: ApplyContext, until_ms: int, limit: int) -> int:
    """Deletes up to `limit` grants that had expired by this time, and returns their number."""
    if names := context.access.removable(until_ms)[:limit]:
        context.writer.delete_many(context.tables.meta, [*map(grant_key, names)])
        by_name = dict(context.access.by_name)
        for name in names:
            del by_name[name]
        context.access = replace(context.access, by_name=by_name)
    return len(names)


def _check(command: grants_pb2.PutGrant) -> None:
    grant = command.grant
    if not 1 <= len(grant.name) <= grants.NAME_MAX_LENGTH:
        raise InvalidField(f"must have 1–{grants.NAME_MAX_LENGTH} characters", field="grant.name")
    grants.require_known_role(grant.role)
    if not grant.kind or grant.kind not in access_pb2.GrantKind.values():
        raise InvalidField("must be TOKEN, CERTIFICATE or PERSON", field="grant.kind")
    if len(command.token_sha256) != (grants.HASH_BYTES if grant.kind == access_pb2.GRANT_KIND_TOKEN else 0):
        raise InvalidField("is required for a token, and not allowed for other kinds of grant", field="token_sha256")
    if not 0 <= command.overlap_ms <= grants.OVERLAP_MAX_MS:
        raise InvalidField("must be at most 366 days", field="overlap")


def _check_replaceable(context: ApplyContext, command: grants_pb2.PutGrant, stored: grants_pb2.PutGrant) -> None:
    """Raises NameTaken unless the command asks for a replacement or `stored` has expired. Raises PermissionDenied."""
    old = stored.grant
    if not command.replace and not grants.has_expired(old, context.now_ms):
        raise NameTaken(f"A grant has the name {old.name!r}; replace it, or choose another name.", field="grant.name")
    if command.HasField("namespace_admin"):
        if old.namespace != command.namespace_admin.namespace:
            raise NameTaken(f"A grant outside your namespace has the name {old.name!r}.", field="grant.name")
        grant_changes.require_within(stored, command.namespace_admin, context.now_ms)


def _overlapping(
    context: ApplyContext, command: grants_pb2.PutGrant, old: grants_pb2.PutGrant
) -> list[grants_pb2.PutGrant]:
    """Returns the name's earlier tokens that stay valid after the command.

    They stay valid for the grace period `command.overlap_ms`, but never beyond their previous expiry.
    """
    kept = []
    for earlier in (*old.replaced, old):
        end_ms = int(min(grants.end_ms(earlier.grant), context.now_ms + command.overlap_ms))
        if end_ms > context.now_ms and earlier.token_sha256 not in (b"", command.token_sha256):
            kept.append(grants_pb2.PutGrant(grant=earlier.grant, token_sha256=earlier.token_sha256))
            kept[-1].grant.expire_time.CopyFrom(to_timestamp(end_ms))
    if len(kept) > grants.OVERLAPPING_MAX:
        message = f"at most {grants.OVERLAPPING_MAX} replaced tokens of one name may be valid; wait, or leave it out"
        raise InvalidField(message, field="overlap")
    if any(one.grant.namespace != command.grant.namespace for one in kept):
        # Otherwise the admin of the new namespace could revoke a token of the old one, whose own admin could not.
        raise InvalidField("cannot be combined with a change of the namespace; use another name", field="overlap")
    return kept


def _completes_replacement(context: ApplyContext, command: grants_pb2.PutGrant, revoked: bytes) -> bool:
    """Whether the command is the second half of a replacement that revokes a grant and creates it again.

    It is if the token was revoked moments ago, and now gets a changed grant under the same name.

    A deployment that repeats the grant as it was does not count, however soon it follows the revocation.
    """
    if not command.may_follow_revocation or command.grant.name in context.access.by_name:
        return False
    former = grants_pb2.PutGrant.FromString(revoked).grant
    is_recent = context.now_ms - former.create_time.ToMilliseconds() < _SECOND_CALL_WITHIN_MS
    former.ClearField("create_time")
    return is_recent and former.name == command.grant.name and former != command.grant


def _remember_revoked(context: ApplyContext, token_sha256: bytes, row: bytes) -> None:
    if token_sha256:
        context.writer.put(context.tables.meta, meta_keys.META_REVOKED_TOKEN + token_sha256, row)


def _store(context: ApplyContext, stored: grants_pb2.PutGrant) -> None:
    name, row = stored.grant.name, stored.SerializeToString(deterministic=True)
    context.writer.put(context.tables.meta, grant_key(name), row)
    by_name = {**context.access.by_name, name: grants_pb2.PutGrant.FromString(row)}
    context.access = replace(context.access, by_name=by_name)


def grant_key(name: str) -> bytes:
    # The name is hashed because it may exceed LMDB's maximum key length.
    return meta_keys.META_GRANT + keys.digest_key((name.encode(),))
