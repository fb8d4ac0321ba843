"""AccessService: creates, lists and revokes grants, sets the access mode, and reports the caller's own role.

A grant gives a role to a token, a certificate or a person. The access mode says whether roles are ignored, observed or
enforced. `guard.py` does the enforcing.
"""

import re
import secrets
from bisect import bisect_right

from raftsched.api.access import required_roles
from raftsched.api.access.guard import Call, Guard, call_of
from raftsched.api.access.identities import NODE_TOKEN_ROLES
from raftsched.api.calls import validate
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.level_wait import require_level
from raftsched.api.calls.request_ids import key_of, once
from raftsched.api.core_gate import CoreGate
from raftsched.api.search.paging import Listing, decode_text_token, encode_text_token, page_size
from raftsched.internal.v1 import command_pb2, grants_pb2
from raftsched.model import grants, levels, limits
from raftsched.model.errors import InvalidField, PermissionDenied
from raftsched.v1 import access_pb2, access_pb2_grpc, job_pb2
from raftsched.v1.access_pb2 import Grant

TOKEN_PREFIX = "rst_"
_LONGEST_LIFE_MS = 36_500 * limits.DAY_MS


class AccessService(access_pb2_grpc.AccessServiceServicer):
    """The gRPC servicer for grants and the access mode."""

    def __init__(self, gate: CoreGate, guard: Guard) -> None:
        self._gate = gate
        self._guard = guard

    async def CreateGrant(
        self, request: access_pb2.CreateGrantRequest, context: RpcContext
    ) -> access_pb2.CreateGrantResponse:
        put = grants_pb2.PutGrant(grant=_validated_grant(request, self._guard.now_ms()))
        if (call := call_of(context)) and call.binding and not grants.is_cluster_admin(call.binding):
            _keep_within(put.grant, call.binding)
        token = ""
        if request.token_sha256:
            put.token_sha256 = bytes.fromhex(request.token_sha256)
        elif put.grant.kind == access_pb2.GRANT_KIND_TOKEN:
            token = TOKEN_PREFIX + secrets.token_hex(grants.HASH_BYTES)
            put.token_sha256 = grants.token_hash(token)
        await self._submit(command_pb2.Command(put_grant=put), request, put.grant.name, context)
        stored = self._gate.core.machine.access.by_name.get(put.grant.name)
        if stored is None or stored.token_sha256 != put.token_sha256:
            # This is a retry of a request that was already applied. The stored grant has the hash of the first
            # request's token, so the token generated above would not work. Return no token.
            stored, token = put, ""
        return access_pb2.CreateGrantResponse(grant=stored.grant, token=token, index=self._gate.response_index)

    async def ListGrants(
        self, request: access_pb2.ListGrantsRequest, context: RpcContext
    ) -> access_pb2.ListGrantsResponse:
        if request.namespace:
            validate.check_namespace(request.namespace)
        limit, scope = page_size(request.page_size), request.namespace.encode()
        after = decode_text_token(request.page_token, Listing.GRANTS, scope)
        await self._gate.wait_readable(request.read, context)
        machine = self._gate.core.machine
        index, stored = machine.applied_index, machine.access.by_name
        names = sorted(name for name, one in stored.items() if request.namespace in ("", one.grant.namespace))
        names = names[bisect_right(names, after or "") :]
        return access_pb2.ListGrantsResponse(
            grants=[stored[name].grant for name in names[:limit]],
            next_page_token=encode_text_token(Listing.GRANTS, scope, names[limit - 1]) if len(names) > limit else "",
            index=index,
        )

    async def RevokeGrant(
        self, request: access_pb2.RevokeGrantRequest, context: RpcContext
    ) -> access_pb2.RevokeGrantResponse:
        _check_name(request.name, "name")
        if request.namespace:
            validate.check_namespace(request.namespace)
        revoke = grants_pb2.RevokeGrant(name=request.name, namespace=request.namespace)
        await self._submit(command_pb2.Command(revoke_grant=revoke), request, request.name, context)
        return access_pb2.RevokeGrantResponse(index=self._gate.response_index)

    async def WhoAmI(self, request: access_pb2.WhoAmIRequest, context: RpcContext) -> access_pb2.WhoAmIResponse:
        await self._gate.wait_for_index(request.read, context)
        known = call_of(context)
        call = Call(self._guard, required_roles.WHO_AM_I, known.context if known else context)
        rules = required_roles.PUBLIC_RULES.items()
        allowed = [
            method for method, rule in rules if call.binding is None or required_roles.allows(call.binding, rule)
        ]
        return access_pb2.WhoAmIResponse(
            caller=call.caller,
            grant=call.identity.grant,
            mode=access_pb2.AccessMode.Name(call.mode),
            calls=sorted(map(required_roles.call_name, allowed)),
            index=self._gate.core.machine.committed_index,
        )

    async def SetAccessMode(
        self, request: access_pb2.SetAccessModeRequest, context: RpcContext
    ) -> access_pb2.SetAccessModeResponse:
        if not request.mode or request.mode not in access_pb2.AccessMode.values():
            raise InvalidField("must be OPEN, OBSERVE or ENFORCE", field="mode")
        if request.mode == access_pb2.ACCESS_MODE_ENFORCE:
            await self._require_admin(context)
        elif self._guard.enforces:
            raise InvalidField("cannot be relaxed while the node's own settings say auth.enforce", field="mode")
        change = grants_pb2.SetAccessMode(mode=request.mode)
        await self._submit(command_pb2.Command(set_access_mode=change), request, "", context)
        return access_pb2.SetAccessModeResponse(mode=request.mode, index=self._gate.response_index)

    async def ListRefusals(
        self, _request: access_pb2.ListRefusalsRequest, _context: RpcContext
    ) -> access_pb2.ListRefusalsResponse:
        known = await self._gate.core.status()
        return access_pb2.ListRefusalsResponse(node=known.node_id, refusals=self._guard.refusals.newest_first())

    async def _require_admin(self, context: RpcContext) -> None:
        await self._gate.wait_readable(job_pb2.ReadOptions(linearizable=True), context)
        known = (
            *self._guard.node_grants.values(),
            *(one.grant for one in self._gate.core.machine.access.by_name.values()),
        )
        if not any(grants.is_cluster_admin(one) and not grants.has_expired(one, self._guard.now_ms()) for one in known):
            advice = "create one first: raftsched token create --role admin NAME"
            raise InvalidField(f"ENFORCE would lock everybody out, since there is no admin; {advice}", field="mode")

    async def _submit(
        self,
        command: command_pb2.Command,
        request: access_pb2.CreateGrantRequest | access_pb2.RevokeGrantRequest | access_pb2.SetAccessModeRequest,
        name: str,
        context: RpcContext,
    ) -> None:
        """Submits an access change under a request id, which is generated if the request has none.

        The node proposes a command again if its result is late. The state machine ignores a second command with the
        same id, which could otherwise restore a grant that was revoked, or a mode that was changed, in the meantime.
        """
        request.request_id = key_of(request)
        identity = once(request, "access", name)
        assert identity is not None
        command.once.CopyFrom(identity)
        await require_level(levels.LEVEL_3, self._gate, context)
        await self._gate.submit(command, context)


def _validated_grant(request: access_pb2.CreateGrantRequest, now_ms: int) -> Grant:
    """Validates the requested grant, and returns a copy with defaults filled in. Raises InvalidField."""
    grant = Grant()
    grant.CopyFrom(request.grant)
    grant.kind = grant.kind or access_pb2.GRANT_KIND_TOKEN
    _check_name(grant.name, "grant.name")
    if grant.name in NODE_TOKEN_ROLES or (grant.name == grants.ANY and grant.kind != access_pb2.GRANT_KIND_PERSON):
        raise InvalidField(f"{grant.name} is reserved; choose another name", field="grant.name")
    if not grant.role or grant.role not in access_pb2.Role.values():
        raise InvalidField("must be VIEWER, OPERATOR, EDITOR, ADMIN or WORKER", field="grant.role")
    if grant.kind not in access_pb2.GrantKind.values():
        raise InvalidField("must be TOKEN, CERTIFICATE or PERSON", field="grant.kind")
    if grant.namespace:
        validate.check_namespace(grant.namespace, "grant.namespace")
    if len(grant.queues) > limits.SESSION_QUEUES_MAX:
        raise InvalidField(f"at most {limits.SESSION_QUEUES_MAX} queues are allowed", field="grant.queues")
    for queue in set(grant.queues) - {grants.ANY}:
        validate.check_queue(queue, "grant.queues")
    if grants.is_cluster_admin(grant) and grant.queues and grants.ANY not in grant.queues:
        raise InvalidField("cannot restrict an admin of all namespaces, who may create any token", field="grant.queues")
    validate.check_text(grant.note, grants.NOTE_MAX_LENGTH, "grant.note")
    if grant.HasField("create_time"):
        raise InvalidField("set by the server only; leave it unset", field="grant.create_time")
    if request.token_sha256 and not re.fullmatch(r"[0-9a-fA-F]{64}", request.token_sha256):
        raise InvalidField("must be 64 hexadecimal digits", field="token_sha256")
    if request.HasField("expires_in"):
        if grant.HasField("expire_time"):
            raise InvalidField("contradicts grant.expire_time; set only one of them", field="expires_in")
        life_ms = validate.duration_ms(request.expires_in, "expires_in", low_ms=1_000, high_ms=_LONGEST_LIFE_MS)
        grant.expire_time.FromMilliseconds(now_ms + life_ms)
    elif grant.HasField("expire_time") and validate.timestamp_ms(grant.expire_time, "grant.expire_time") <= now_ms:
        raise InvalidField("lies in the past", field="grant.expire_time")
    grants.fill_defaults(grant)
    return grant


def _check_name(name: str, field: str) -> None:
    if not (1 <= len(name) <= grants.NAME_MAX_LENGTH and name.isprintable() and name == name.strip()):
        message = f"must have 1–{grants.NAME_MAX_LENGTH} printable characters, and no blank at either end"
        raise InvalidField(message, field=field)


def _keep_within(grant: Grant, own: Grant) -> None:
    """Restricts a grant that a namespace's admin creates, so that it gives no more than `own`, that admin's grant.

    Caps the new grant's rate limits and expiry in place, and narrows a viewer's or operator's "all queues" to the
    queues of `own`. Raises PermissionDenied unless the new grant is for a token, and then names only queues that `own`
    includes.
    """
    if grant.kind != access_pb2.GRANT_KIND_TOKEN:
        raise PermissionDenied("Only an admin of all namespaces may give a role to a person or a certificate.")
    if grants.ANY in grant.queues and grant.role in (access_pb2.ROLE_VIEWER, access_pb2.ROLE_OPERATOR):
        grant.queues[:] = own.queues
    if others := [queue for queue in grant.queues if not grants.allows_queue(own, queue)]:
        raise PermissionDenied(f"{own.name} may not use the queue {others[0]}, so it cannot pass it on.")
    grant.calls_per_s = min(grant.calls_per_s, own.calls_per_s)
    of_workers = grants.DEFAULT_WORKER_STREAMS if grant.role == access_pb2.ROLE_WORKER else 0
    grant.streams = min(grant.streams, max(own.streams, of_workers))
    if own.HasField("expire_time") and not grants.has_expired(grant, own.expire_time.ToMilliseconds()):
        grant.expire_time.CopyFrom(own.expire_time)
