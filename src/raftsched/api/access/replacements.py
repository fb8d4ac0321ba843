"""Completes a replacement of a grant from the grant that it replaces, and keeps concurrent changes from crossing.

A replacement keeps what its request does not name, so its command depends on what this node has read. If another call
narrowed the grant in between, the command would widen it again. Therefore each change of a name takes a *turn*: a key
that follows from the grant as it was read. The state machine pins a `Command.naming` to the first command that succeeds
with it, so only one of the changes that have read the same grant is applied. The others read again.
"""

import os
from itertools import count

from raftsched.internal.v1.command_pb2 import Naming
from raftsched.internal.v1.grants_pb2 import PutGrant
from raftsched.model import grants
from raftsched.model.errors import InvalidField
from raftsched.state.commands.grants import grant_key
from raftsched.state.rules.requests.pinned_names import pinned_ids
from raftsched.store import keys
from raftsched.store.environment import View
from raftsched.v1.access_pb2 import CreateGrantRequest, Grant

_SHORTEST_LIFE_MS = 1_000


def completed(request: CreateGrantRequest, old: PutGrant, now_ms: int) -> CreateGrantRequest:
    """Returns a copy of the request that names what it keeps of `old`. Raises InvalidField."""
    whole = CreateGrantRequest()
    whole.CopyFrom(request)
    new, was = whole.grant, old.grant
    new.namespace, new.note = new.namespace or was.namespace, new.note or was.note
    new.calls_per_s = new.calls_per_s or was.calls_per_s
    # A role's defaults do not pass to another role. A viewer has all queues only because it cannot use them.
    defaults = Grant(role=was.role, namespace=was.namespace)
    grants.fill_defaults(defaults)
    keeps_role = new.role == was.role
    if not new.queues and (keeps_role or not was.queues == defaults.queues == [grants.ANY]):
        new.queues.extend(was.queues)
    if keeps_role or was.streams != defaults.streams:
        new.streams = new.streams or was.streams
    names_life = request.never_expires or request.HasField("expires_in") or new.HasField("expire_time")
    if names_life or not was.HasField("expire_time"):
        return whole
    if _is_new_token(request, old):
        life_ms = was.expire_time.ToMilliseconds() - was.create_time.ToMilliseconds()
        whole.expires_in.FromMilliseconds(max(life_ms, _SHORTEST_LIFE_MS))
    elif grants.has_expired(was, now_ms):
        raise InvalidField(f"is required, because the grant {was.name} has expired", field="expires_in")
    else:
        new.expire_time.CopyFrom(was.expire_time)
    return whole


def _is_new_token(request: CreateGrantRequest, old: PutGrant) -> bool:
    return bool(old.token_sha256) and request.token_sha256.lower() != old.token_sha256.hex()


def stored_grant(view: View, name: str) -> PutGrant | None:
    """Reads a grant from the same view as its turn. The grants in memory may be newer."""
    row = view.get(view.tables.meta, grant_key(name))
    return None if row is None else PutGrant.FromString(row)


def next_turn(view: View, name: str, stored: PutGrant | None) -> Naming:
    """Returns the turn of a change that has read `stored`. A grant may return to a state, so turns count up."""
    row = stored.SerializeToString(deterministic=True) if stored else b""
    turns = (keys.digest_key((b"grant", name.encode(), row, b"%d" % number)) for number in count())
    return Naming(request=next(one for one in turns if pinned_ids(view, one) is None), jobs=os.urandom(keys.ID_BYTES))


def is_lost(view: View, turn: Naming) -> bool:
    """Whether another change has taken the turn."""
    return pinned_ids(view, turn.request) not in (None, turn.jobs)
