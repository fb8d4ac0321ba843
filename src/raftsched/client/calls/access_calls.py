"""Client methods for access control: tokens, roles and the access mode."""

import hashlib
import re
from collections.abc import AsyncIterator, Sequence
from datetime import timedelta
from typing import Any, Literal

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import InvalidField
from raftsched.client.messages.fields import assign, build, extend, member_name, set_duration
from raftsched.client.types import access
from raftsched.client.types.access import AccessMode, Grant, GrantKind, Identity, NewToken, Refusal, Role
from raftsched.common.access_tokens import new_token
from raftsched.v1 import access_pb2

Lifetime = timedelta | Literal["never"] | None


class AccessCalls(ClientPart):
    """The access control methods of Client."""

    async def create_token(
        self,
        name: str,
        role: Role,
        *,
        namespace: str = "",
        queues: Sequence[str] = (),
        expires_in: Lifetime = None,
        note: str = "",
        calls_per_s: int = 0,
        streams: int = 0,
        token: str | None = None,
        replace: bool = False,
        overlap: timedelta | None = None,
        reinstate: bool = False,
    ) -> NewToken:
        """Creates an access token with a role. The cluster receives only the token's hash. Raises NameTaken.

        Args:
            name: The token's name in listings and in the audit trail.
            namespace: Restricts the role to this namespace; "*" means all. Default: all that the caller has access to.
            queues: The queues that the token may serve as a worker, or run jobs on; "*" means all. Default: all queues
                for a viewer, an operator and an admin of all namespaces, and otherwise only "default".
            expires_in: The token's lifetime, or "never". Default: until it is revoked.
            calls_per_s: The maximum number of calls per second at each node. Default: 5,000.
            streams: The maximum number of open streams at each node. Default: 10,000 for a worker, and otherwise 200.
            token: Your own random token text, for example from a secrets manager. Default: a generated token.
            replace: If the name is taken, replaces that grant in one step, and revokes its token. The six arguments
                from `namespace` to `streams` then default to those of the old grant. To replace this client's own
                token, give `overlap` too, or a `token` that you have saved: otherwise a lost response loses the only
                valid token.
            overlap: With `replace`, the name's earlier tokens stay valid for at most this long, with their old role.
            reinstate: Accepts `token` although it has been revoked or replaced.
        """
        may_be_revoked = token is not None and not replace
        if token is None:
            if reinstate:
                raise InvalidField("needs the revoked token; give it as `token`", field="reinstate")
            token = new_token()
        elif not isinstance(token, str) or not re.fullmatch(r"[!-~]{32,4096}", token):
            raise InvalidField("must be 32 to 4096 random ASCII characters without spaces", field="token")
        settings = {"name": name, "namespace": namespace, "note": note, "calls_per_s": calls_per_s, "streams": streams}
        request = _request(GrantKind.TOKEN, role, queues, expires_in, settings, replace=replace)
        request.request_id = self._request_id(None)
        request.token_sha256 = hashlib.sha256(token.encode()).hexdigest()
        if reinstate or may_be_revoked:
            # A node of the previous release needs the explicit false.
            assign(request, "reinstate", reinstate)
        if overlap is not None:
            set_duration(request.overlap, overlap, "overlap")
        response = await self._mutate(lambda stubs: stubs.access.CreateGrant, request)
        return NewToken(token=token, grant=access.grant_value(response.grant))

    async def grant_role(
        self,
        kind: GrantKind,
        name: str,
        role: Role,
        *,
        namespace: str = "",
        queues: Sequence[str] = (),
        expires_in: Lifetime = None,
        note: str = "",
        calls_per_s: int = 0,
        streams: int = 0,
        replace: bool = False,
    ) -> Grant:
        """Gives a role to a client certificate or a person. The other arguments are those of `create_token`.

        Args:
            kind: CERTIFICATE or PERSON.
            name: The certificate's subject, such as "CN=billing", or the user name that a trusted proxy sends. The
                person "*" matches everyone who has no other grant.
        """
        settings = {"name": name, "namespace": namespace, "note": note, "calls_per_s": calls_per_s, "streams": streams}
        request = _request(kind, role, queues, expires_in, settings, replace=replace)
        request.request_id = self._request_id(None)
        if request.grant.kind not in (access_pb2.GRANT_KIND_CERTIFICATE, access_pb2.GRANT_KIND_PERSON):
            raise InvalidField("must be CERTIFICATE or PERSON; create_token makes tokens", field="kind")
        return access.grant_value((await self._mutate(lambda stubs: stubs.access.CreateGrant, request)).grant)

    def grants(self, *, namespace: str = "", page_size: int = 0, linearizable: bool = False) -> AsyncIterator[Grant]:
        """Lists tokens and other grants by name: all that the caller may see, or only those of `namespace`."""
        request = build(access_pb2.ListGrantsRequest, namespace=namespace, page_size=page_size)
        pages = self._pages(lambda stubs: stubs.access.ListGrants, request, linearizable)
        return self._items(pages, lambda page: map(access.grant_value, page.grants))

    async def revoke(self, name: str, *, request_id: str | None = None) -> None:
        """Revokes a token or another grant, and ends its open streams.

        Raises GrantNotFound, and InvalidField for the last admin of a cluster that enforces roles.
        """
        request = build(access_pb2.RevokeGrantRequest, name=name, request_id=self._request_id(request_id))
        await self._mutate(lambda stubs: stubs.access.RevokeGrant, request)

    async def who_am_i(self, *, linearizable: bool = False) -> Identity:
        """Returns this client's identity and role, and the calls that it may make."""
        request = access_pb2.WhoAmIRequest(read=self._read(linearizable))
        return access.identity_value(await self._call(lambda stubs: stubs.access.WhoAmI, request))

    async def set_access_mode(self, mode: AccessMode, *, request_id: str | None = None) -> None:
        """Turns the enforcement of roles on or off. ENFORCE needs an admin of all namespaces who can sign in."""
        name = f"ACCESS_MODE_{member_name(AccessMode, mode, 'mode')}"
        request = build(access_pb2.SetAccessModeRequest, mode=name, request_id=self._request_id(request_id))
        await self._mutate(lambda stubs: stubs.access.SetAccessMode, request)

    async def refusals(self, address: str | None = None) -> list[Refusal]:
        """Returns the calls that one node has rejected since it started, or would have rejected, newest first.

        Args:
            address: The node to ask, which must be one of the client's addresses. Default: any node.
        """
        response = await self._pool.call(
            lambda stubs: stubs.access.ListRefusals,
            access_pb2.ListRefusalsRequest(),
            timeout_s=self._timeout_s,
            address=address,
        )
        return [access.refusal_value(response.node, one) for one in response.refusals]


def _request(
    kind: GrantKind, role: Role, queues: Sequence[str], expires_in: Lifetime, settings: dict[str, Any], *, replace: bool
) -> access_pb2.CreateGrantRequest:
    grant = access_pb2.Grant(
        kind=f"GRANT_KIND_{member_name(GrantKind, kind, 'kind')}", role=f"ROLE_{member_name(Role, role, 'role')}"
    )
    request = access_pb2.CreateGrantRequest(grant=grant)
    for field, value in settings.items():
        assign(request.grant, field, value)
    extend(request.grant, "queues", queues)
    assign(request, "replace", replace)
    if replace or expires_in == "never":
        # Even a false is sent, so that a node refuses the replacement if it would drop the old grant's restrictions.
        request.never_expires = expires_in == "never"
    if expires_in is not None and expires_in != "never":
        set_duration(request.expires_in, expires_in, "expires_in")
    return request
