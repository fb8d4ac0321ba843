"""Reads dedup keys and sets from this node's store, without a log entry, and waits for keys to change.

Keys expire by the replicated clock, which stands still while the cluster is idle. So a read that meets a key whose time
is up by this node's clock goes through the log after all, which advances the replicated clock.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import partial

from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate
from raftsched.api.executions.long_polls import LongPolls, Wait
from raftsched.api.search.paging import Listing, decode_token, encode_token, page_size
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import ClockUnsure, InvalidField
from raftsched.state.commands.dedup import is_step_key
from raftsched.state.queries import key_values
from raftsched.state.results import KeyClaimed
from raftsched.store import keys
from raftsched.store.executions import dedup_rows, set_rows
from raftsched.store.executions.dedup_rows import Name, Named
from raftsched.v1 import job_pb2
from raftsched.v1.dedup_pb2 import GetKeysResponse, ListSetMembersRequest, ListSetMembersResponse

_CURRENT = job_pb2.ReadOptions(linearizable=True)
_NOT_COMPLETED = KeyClaimed(False, False, b"", 0, 0)


class KeyReads(LongPolls[tuple[str, str]]):
    """The reads of one node. A wait's keys are (namespace, key)."""

    def __init__(self, gate: CoreGate, wall_ms: Callable[[], int]) -> None:
        super().__init__(gate)
        self._wall_ms = wall_ms

    async def changed(self, seen: Mapping[Name, int], deadline_s: float | None, context: RpcContext) -> GetKeysResponse:
        """Returns the keys whose versions differ from `seen`. With a deadline, waits until there is one."""
        if deadline_s is None:
            return await self._read_current(seen, context)
        wait = Wait[tuple[str, str]](seen)
        with self._registered(wait):
            if (response := await self._read_current(seen, context)).values:
                return response
            return await self._poll(wait, deadline_s, partial(self._read, seen), stale=set())

    async def _read_current(self, seen: Mapping[Name, int], context: RpcContext) -> GetKeysResponse:
        await self._gate.wait_readable(_CURRENT, context)
        with self._core.store.read() as view:
            response, expiry_ms = key_values.changed_keys(view, seen)
        if expiry_ms > self._now_ms():
            return response
        await self._advance_clock(context)
        with self._core.store.read() as view:
            return key_values.changed_keys(view, seen).response

    def _read(
        self, seen: Mapping[Name, int], stale: Collection[tuple[str, str]], is_last: bool
    ) -> GetKeysResponse | None:
        with self._core.store.read() as view:
            response, _ = key_values.changed_keys(view, {name: one for name, one in seen.items() if name in stale})
        return response if response.values or is_last else None

    async def read_claims(self, claims: Sequence[command_pb2.ClaimKey], context: RpcContext) -> list[KeyClaimed] | None:
        """Returns the results of claims with `read_only`, or None if the state machine must decide one of them."""
        if any(is_step_key(claim.key) for claim in claims):
            return None
        await self._gate.wait_readable(_CURRENT, context)
        with self._core.store.read() as view:
            places = dedup_rows.places_of(view, claims)
            found = {place: row for place, row in dedup_rows.read(view, places).items() if row.completed}
        now_ms = self._now_ms()
        if any(row.is_apart or row.expiry_ms <= now_ms for row in found.values()):
            return None
        rows = map(found.get, places)
        return [
            KeyClaimed(False, True, row.result, row.token, row.expiry_ms) if row else _NOT_COMPLETED for row in rows
        ]

    async def members(
        self, namespace: str, request: ListSetMembersRequest, context: RpcContext
    ) -> ListSetMembersResponse:
        size, head = page_size(request.page_size), set_rows.head_key(namespace, request.set_name)
        await self._gate.wait_readable(request.read, context)
        with self._core.store.read() as view:
            row = key_values.current_set(view, head)
        if row and row.expiry_ms <= self._now_ms():
            await self._advance_clock(context)
        with self._core.store.read() as view:
            row = key_values.current_set(view, head)
            generation = row.generation if row else 0
            if request.generation not in (0, generation):
                raise InvalidField(
                    "is not the set's current one: the set was cleared or has expired", field="generation"
                )
            scope = head + keys.pack_id(generation)
            start = decode_token(request.page_token, Listing.SET_MEMBERS, scope) or (0, 0)
            response = ListSetMembersResponse(index=view.state().applied_index, status=row.status() if row else None)
            if row is None:
                return response
            page, following = key_values.members_page(view, set_rows.generation_id(head, row), start, size)
        for position, _, name, value in page:
            response.members.add(key=name, value=value, position=None if position == set_rows.NO_POSITION else position)
        if following:
            response.next_page_token = encode_token(Listing.SET_MEMBERS, scope, following.position, following.arrival)
        return response

    def _now_ms(self) -> int:
        try:
            return max(self._wall_ms(), self._core.machine.now_ms)
        except ClockUnsure:
            return self._core.machine.now_ms

    async def _advance_clock(self, context: RpcContext) -> None:
        await self._gate.submit(command_pb2.Command(write_keys=command_pb2.WriteKeys()), context)
        await self._gate.wait_for_index(job_pb2.ReadOptions(), context)

    def _watch(self, *, is_on: bool) -> None:
        self._core.machine.key_watcher = self._on_keys if is_on else None

    def _on_keys(self, index: int, named: Sequence[Iterable[Named]] | None) -> None:
        """Runs on the core thread; see `Machine.key_watcher`."""
        self._notify(index, None if named is None else [(one.namespace, one.key) for part in named for one in part])
