"""Applies PutGrant, RevokeGrant and SetAccessMode, which exist from cluster level 3 on.

A grant gives a role to a token, a certificate or a person. The state machine only stores grants; the API layer enforces
them.
"""

from dataclasses import replace

from raftsched.internal.v1 import grants_pb2
from raftsched.model import grants
from raftsched.model.errors import GrantNotFound, InvalidField, NameTaken
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done
from raftsched.store import keys
from raftsched.store.meta import meta_keys
from raftsched.v1 import access_pb2


def apply_put_grant(context: ApplyContext, command: grants_pb2.PutGrant) -> Done:
    """Stores a new grant. Raises InvalidField or NameTaken."""
    access, grant = context.access, command.grant
    _check(command)
    if grant.name in access.by_name:
        raise NameTaken(f"A grant has the name {grant.name!r}; revoke it, or choose another name.", field="grant.name")
    if command.token_sha256 in access.by_hash:
        raise InvalidField("is the hash of another grant's token; make a new token", field="token_sha256")
    if len(access.by_name) >= grants.GRANTS_MAX:
        raise InvalidField(f"there are {grants.GRANTS_MAX:,} grants already; revoke one first", field="grant")
    grant.create_time.FromMilliseconds(context.now_ms)
    row = command.SerializeToString(deterministic=True)
    context.writer.put(context.tables.meta, _key(grant.name), row)
    context.access = replace(access, by_name={**access.by_name, grant.name: grants_pb2.PutGrant.FromString(row)})
    return Done()


def apply_revoke_grant(context: ApplyContext, command: grants_pb2.RevokeGrant) -> Done:
    """Deletes a grant. Raises GrantNotFound, also if the command names a namespace other than the grant's."""
    others = dict(context.access.by_name)
    stored = others.pop(command.name, None)
    if stored is None or command.namespace not in ("", stored.grant.namespace):
        raise GrantNotFound(field="name")
    context.writer.delete(context.tables.meta, _key(command.name))
    context.access = replace(context.access, by_name=others)
    return Done()


def apply_set_access_mode(context: ApplyContext, command: grants_pb2.SetAccessMode) -> Done:
    """Sets whether roles are ignored, only observed, or enforced. Raises InvalidField."""
    if not command.mode or command.mode not in access_pb2.AccessMode.values():
        raise InvalidField("must be OPEN, OBSERVE or ENFORCE", field="mode")
    if command.mode != context.access.mode:
        context.writer.put(context.tables.meta, meta_keys.META_ACCESS_MODE, bytes((command.mode,)))
        context.access = replace(context.access, mode=command.mode)
    return Done()


def _check(command: grants_pb2.PutGrant) -> None:
    grant = command.grant
    if not 1 <= len(grant.name) <= grants.NAME_MAX_LENGTH:
        raise InvalidField(f"must have 1–{grants.NAME_MAX_LENGTH} characters", field="grant.name")
    if not grant.role or grant.role not in access_pb2.Role.values():
        raise InvalidField("must be VIEWER, OPERATOR, EDITOR, ADMIN or WORKER", field="grant.role")
    if not grant.kind or grant.kind not in access_pb2.GrantKind.values():
        raise InvalidField("must be TOKEN, CERTIFICATE or PERSON", field="grant.kind")
    if len(command.token_sha256) != (grants.HASH_BYTES if grant.kind == access_pb2.GRANT_KIND_TOKEN else 0):
        raise InvalidField("is required for a token, and not allowed for other kinds of grant", field="token_sha256")


def _key(name: str) -> bytes:
    # The name is hashed because it may exceed LMDB's maximum key length.
    return meta_keys.META_GRANT + keys.digest_key((name.encode(),))
