"""AccessService: creates, replaces, lists and revokes grants, sets the access mode, and reports the caller's role.

A grant gives a role to a token, a certificate or a person. The access mode says whether roles are ignored, observed or
enforced. `guard.py` does the enforcing.
"""

import copy
from bisect import bisect_right
from collections.abc import Callable
from functools import partial

from raftsched.api.access import replacements, required_roles
from raftsched.api.access.grant_checks import check_name, validated_grant
from raftsched.api.access.guard import Call, Guard, call_of, observe
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import key_of, once
from raftsched.api.core_gate import CoreGate
from raftsched.api.search.paging import Listing, decode_text_token, encode_text_token, page_size
from raftsched.common.access_tokens import new_token
from raftsched.inputs import validate
from raftsched.internal.v1 import command_pb2, grants_pb2
from raftsched.internal.v1.grants_pb2 import SignIn
from raftsched.model import grant_changes, grants
from raftsched.model.errors import InvalidField, OutcomeUnknown, RaftschedError
from raftsched.node.auth_settings import AuthSettings
from raftsched.v1 import access_pb2, access_pb2_grpc, job_pb2
from raftsched.v1.access_pb2 import Grant

_CURRENT = job_pb2.ReadOptions(linearizable=True)


class AccessService(access_pb2_grpc.AccessServiceServicer):
    """The gRPC servicer for grants and the access mode."""

    def __init__(self, gate: CoreGate, guard: Guard, sign_in: SignIn) -> None:
        self._sign_in = sign_in
        self._gate = gate
        self._guard = guard

    async def CreateGrant(
        self, request: access_pb2.CreateGrantRequest, context: RpcContext
    ) -> access_pb2.CreateGrantResponse:
        check_name(request.grant.name, "grant.name")
        if request.reinstate and not request.token_sha256:
            raise InvalidField("needs the revoked token; give its token_sha256", field="reinstate")
        if not request.reinstate:
            # The request's hash treats `reinstate=false` as unset, as the stored hashes do.
            request.ClearField("reinstate")
        token, own = new_token(), _namespace_admin(context)

        def put_over(taken: grants_pb2.PutGrant | None) -> command_pb2.Command:
            now_ms, whole = self._guard.now_ms(), request
            if taken is not None and request.replace and (own is None or own.namespace == taken.grant.namespace):
                whole = replacements.completed(request, taken, now_ms)
            grant = validated_grant(whole, now_ms)
            overlap_ms = _validated_overlap_ms(request, grant)
            replaces = taken is not None and (request.replace or grants.has_expired(taken.grant, now_ms))
            observe(context, partial(self._rehearse, grant.name if replaces else "", grant))
            if own is not None:
                grant_changes.keep_within(grant, own)
            put = grants_pb2.PutGrant(grant=grant, sign_in=self._sign_in, namespace_admin=own)
            put.replace, put.reinstate, put.overlap_ms = request.replace, request.reinstate, overlap_ms
            if request.token_sha256:
                put.token_sha256 = bytes.fromhex(request.token_sha256)
            elif grant.kind == access_pb2.GRANT_KIND_TOKEN:
                put.token_sha256 = grants.token_hash(token)
            return command_pb2.Command(put_grant=put)

        put = (await self._change(put_over, request, request.grant.name, context)).put_grant
        if put.token_sha256 != grants.token_hash(token):
            token = ""
        stored = self._gate.core.machine.access.by_name.get(put.grant.name)
        if stored is None or stored.token_sha256 != put.token_sha256:
            # This is a retry of a request that was already applied. The stored grant has the hash of the first
            # request's token, so the token generated above would not work. Return no token.
            stored, token = put, ""
        grant = _shown(stored, self._guard.now_ms())
        return access_pb2.CreateGrantResponse(grant=grant, token=token, index=self._gate.response_index)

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
            grants=[_shown(stored[name], self._guard.now_ms()) for name in names[:limit]],
            next_page_token=encode_text_token(Listing.GRANTS, scope, names[limit - 1]) if len(names) > limit else "",
            index=index,
        )

    async def RevokeGrant(
        self, request: access_pb2.RevokeGrantRequest, context: RpcContext
    ) -> access_pb2.RevokeGrantResponse:
        check_name(request.name, "name")
        if request.namespace:
            validate.check_namespace(request.namespace)
        observe(context, partial(self._rehearse, request.name, None))
        revoke = grants_pb2.RevokeGrant(
            name=request.name,
            namespace=request.namespace,
            sign_in=self._sign_in,
            namespace_admin=_namespace_admin(context),
        )
        await self._change(lambda _: command_pb2.Command(revoke_grant=revoke), request, request.name, context)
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
            level=self._gate.core.machine.level,
            index=self._gate.core.machine.committed_index,
        )

    async def SetAccessMode(
        self, request: access_pb2.SetAccessModeRequest, context: RpcContext
    ) -> access_pb2.SetAccessModeResponse:
        if not request.mode or request.mode not in access_pb2.AccessMode.values():
            raise InvalidField("must be OPEN, OBSERVE or ENFORCE", field="mode")
        # A node with `auth.enforce` refuses every mode but ENFORCE, except for the step from OPEN to OBSERVE. That step
        # relaxes nothing, and helps to find the callers of the nodes that do not enforce.
        current = self._gate.core.machine.access.mode
        begins_observing = (current, request.mode) == (access_pb2.ACCESS_MODE_OPEN, access_pb2.ACCESS_MODE_OBSERVE)
        if request.mode != access_pb2.ACCESS_MODE_ENFORCE and self._guard.enforces and not begins_observing:
            raise InvalidField("cannot be relaxed while the node's own settings say auth.enforce", field="mode")
        change = grants_pb2.SetAccessMode(mode=request.mode, sign_in=self._sign_in)
        await self._submit(command_pb2.Command(set_access_mode=change), request, "", context)
        return access_pb2.SetAccessModeResponse(mode=request.mode, index=self._gate.response_index)

    async def ListRefusals(
        self, _request: access_pb2.ListRefusalsRequest, _context: RpcContext
    ) -> access_pb2.ListRefusalsResponse:
        known = await self._gate.core.status()
        return access_pb2.ListRefusalsResponse(node=known.node_id, refusals=self._guard.current_refusals())

    def _rehearse(self, ended: str, new: Grant | None, own: Grant) -> str:
        """Says what enforcing would do to a call by `own` that ends the grant named `ended`, and creates `new`.

        Raises PermissionDenied, or returns a sentence about the change, or "" if there is none.
        """
        if grants.is_cluster_admin(own):
            return ""
        if (stored := self._gate.core.machine.access.by_name.get(ended)) is not None:
            if stored.grant.namespace != own.namespace:
                return f"With roles enforced, {own.name} cannot revoke or replace {ended}, of another namespace."
            grant_changes.require_within(stored, own, self._guard.now_ms())
        if new is None:
            return ""
        grant_changes.keep_within(narrowed := copy.deepcopy(new), own)
        return "" if narrowed == new else f"With roles enforced, the new grant is limited to what {own.name} may give."

    async def _change(
        self,
        build: Callable[[grants_pb2.PutGrant | None], command_pb2.Command],
        request: access_pb2.CreateGrantRequest | access_pb2.RevokeGrantRequest,
        name: str,
        context: RpcContext,
    ) -> command_pb2.Command:
        """Submits the command that `build` makes from the name's current grant, and returns it.

        Begins again if another call has changed the name first (replacements.py).
        """
        core = self._gate.core
        await self._gate.wait_readable(_CURRENT, context)
        while True:
            with core.store.read() as view:
                turn = replacements.next_turn(view, name, stored := replacements.stored_grant(view, name))
            command = build(stored)
            command.naming.CopyFrom(turn)
            try:
                await self._submit(command, request, name, context)
            except OutcomeUnknown:
                if not await self._has_lost(turn, context):
                    raise
            else:
                return command

    async def _has_lost(self, turn: command_pb2.Naming, context: RpcContext) -> bool:
        """Whether a command is known to have lost its turn. Without a quorum, its outcome stays unknown."""
        try:
            await self._gate.wait_readable(_CURRENT, context)
        except RaftschedError:
            return False
        with self._gate.core.store.read() as view:
            return replacements.is_lost(view, turn)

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
        await self._gate.submit(command, context)


def sign_in_of(auth: AuthSettings, *, serves_http: bool = True, requires_certificates: bool = False) -> SignIn:
    """Returns the ways in which an admin can sign in at a node with these settings."""
    return SignIn(
        has_admin_token=bool(auth.admin_token),
        accepts_certificates=requires_certificates,
        accepts_persons=serves_http and bool(auth.trusted_proxies),
        enforces=auth.enforce,
    )


def _namespace_admin(context: RpcContext) -> Grant | None:
    """Returns the caller's grant if it restricts the call to one namespace."""
    call = call_of(context)
    return call.binding if call and call.binding and not grants.is_cluster_admin(call.binding) else None


def _shown(stored: grants_pb2.PutGrant, now_ms: int) -> Grant:
    """Returns a copy of a stored grant, with the output fields that depend on the time."""
    grant = Grant()
    grant.CopyFrom(stored.grant)
    grant.expired = grants.has_expired(grant, now_ms)
    if valid := [one.grant for one in stored.replaced if not grants.has_expired(one.grant, now_ms)]:
        grant.overlap_end_time.CopyFrom(max(valid, key=grants.end_ms).expire_time)
    return grant


def _validated_overlap_ms(request: access_pb2.CreateGrantRequest, grant: Grant) -> int:
    if not request.HasField("overlap"):
        return 0
    if not request.replace or grant.kind != access_pb2.GRANT_KIND_TOKEN:
        raise InvalidField("applies only to the replacement of a token; set replace too", field="overlap")
    return validate.duration_ms(request.overlap, "overlap", low_ms=1_000, high_ms=grants.OVERLAP_MAX_MS)
