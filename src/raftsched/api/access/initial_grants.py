"""Gives a new cluster the grants in the node's `auth.initial_tokens_file`, and then makes it enforce roles.

Every node that has the file does this, with the same commands that an admin's calls would submit. It happens once in a
cluster's life, so a restart never brings back a revoked token:

* The last command sets the access mode. The mode's row is never deleted, and a node that finds it submits nothing.
* Each command has the same request id on every node. A slow node that has not seen the row yet therefore only repeats
  requests, which the state machine ignores.
"""

import asyncio
import logging
from collections.abc import Iterator, Sequence

from raftsched.api.audit.actions import attach_audit
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.calls.request_ids import once
from raftsched.api.core_gate import MAX_WAIT_S, remaining_s
from raftsched.api.ports import Core
from raftsched.internal.v1 import command_pb2, grants_pb2
from raftsched.model.errors import NodeNotReady, RaftschedError
from raftsched.state.results import Rejected
from raftsched.store.meta import meta_keys
from raftsched.v1 import access_pb2, audit_pb2

logger = logging.getLogger(__name__)

_RETRY_INTERVAL_S = 0.1
_CALLER = audit_pb2.Caller(name="auth.initial_tokens_file", proof=audit_pb2.CALLER_PROOF_STATED)


class InitialGrants:
    """The background task that creates the grants. Used only on the event loop."""

    def __init__(self, core: Core, puts: Sequence[grants_pb2.PutGrant]) -> None:
        self._core = core
        self._grants = puts
        # Runs until the cluster has an access mode. None if this node has no initial grants.
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        if self._grants:
            self._task = asyncio.create_task(self._create())

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def wait(self, context: RpcContext) -> None:
        """Waits until the grants exist, so that a call in a cluster's first moments is not refused for its token.

        Raises NodeNotReady, which clients retry, at the call's deadline.
        """
        if self._task is not None and not self._task.done():
            await asyncio.wait([self._task], timeout=remaining_s(context))
            if not self._task.done():
                raise NodeNotReady("The cluster has not created its initial tokens yet; are all its nodes running?")

    async def _create(self) -> None:
        while not self._has_access_mode():
            try:
                await self._submit_all()
                return
            except (RaftschedError, TimeoutError) as error:
                logger.debug("the initial tokens must wait for a quorum: %r", error)
            await asyncio.sleep(_RETRY_INTERVAL_S)

    async def _submit_all(self) -> None:
        # A node with an empty disk may still be replaying the log of a cluster that was set up long ago.
        async with asyncio.timeout(MAX_WAIT_S):
            await self._core.committed(await self._core.read_barrier())
        if self._has_access_mode():
            return
        for what, command in _commands(self._grants):
            attach_audit(command, _CALLER, self._core.store)
            if isinstance(result := await self._core.submit(command), Rejected):
                logger.warning("auth.initial_tokens_file: cannot %s: %s", what, result.error)

    def _has_access_mode(self) -> bool:
        with self._core.store.read(allow_placeholder=True) as view:
            return view.get(view.tables.meta, meta_keys.META_ACCESS_MODE) is not None


def _commands(puts: Sequence[grants_pb2.PutGrant]) -> Iterator[tuple[str, command_pb2.Command]]:
    """Yields each command, with a description of its purpose."""
    for put in puts:
        name = put.grant.name
        create = access_pb2.CreateGrantRequest(
            grant=put.grant, token_sha256=put.token_sha256.hex(), request_id="initial"
        )
        yield f"create the token {name}", command_pb2.Command(put_grant=put, once=once(create, "access", name))
    enforce = access_pb2.SetAccessModeRequest(mode=access_pb2.ACCESS_MODE_ENFORCE, request_id="initial")
    change = grants_pb2.SetAccessMode(mode=enforce.mode)
    yield "enforce roles", command_pb2.Command(set_access_mode=change, once=once(enforce, "access", ""))
