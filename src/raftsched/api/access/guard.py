"""Authorizes every API call. The gRPC interceptor passes calls through `Guard`, whether they come by gRPC or HTTP.

`Guard` identifies the caller and finds its grant. It checks the grant's role, restricts the request and the response to
the grant's namespace and queues, hides shell commands, and applies the grant's rate limits. The cluster's access mode
decides what a failed check does: OPEN skips the checks, and ENFORCE raises the refusal. OBSERVE runs every step on a
copy, and records each refusal and each change to a request or a response. Open streams are authorized again when grants
change or expire.
"""

import asyncio
import copy
import math
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from time import monotonic
from typing import Any, cast

from google.protobuf.message import Message

from raftsched.api.access import hidden_commands, required_roles, response_filter
from raftsched.api.access.identities import Identity, identify
from raftsched.api.access.initial_grants import InitialGrants
from raftsched.api.access.request_scope import check_jobs, confine
from raftsched.api.calls.errors import MESSAGE_MAX_BYTES, clipped
from raftsched.api.calls.grpc_types import RpcContext
from raftsched.api.core_gate import CoreGate
from raftsched.internal.v1.grants_pb2 import PutGrant
from raftsched.model import grants
from raftsched.model.errors import ClockUnsure, Code, NodeNotReady, RaftschedError, TooManyRequests
from raftsched.store.environment import View
from raftsched.v1 import cluster_pb2, job_pb2
from raftsched.v1.access_pb2 import ACCESS_MODE_ENFORCE, ACCESS_MODE_OBSERVE, ACCESS_MODE_OPEN, Grant, Refusal
from raftsched.v1.audit_pb2 import Caller

Behaviour = Callable[[Any, RpcContext], Awaitable[Any]]
FindJobs = Callable[[View], Iterable[int]]
RunOnThread = Callable[[Callable[[], None]], Awaitable[None]]

_CURRENT = job_pb2.ReadOptions(linearizable=True)
_REFUSALS = (Code.UNAUTHENTICATED, Code.PERMISSION_DENIED)


MAX_REFUSALS = 1_000

# Once this many callers have a bucket, the buckets of idle callers are dropped.
_MAX_BUCKETS = 20_000
# A caller's authentication method and name. The name alone is not unique: a token may be named like a person.
_CallerKey = tuple[int, str]


class RefusalLog:
    """A bounded in-memory log of the calls that this node has refused, or that enforcing would refuse or change.

    ListRefusals reads the log. Operators use it in OBSERVE mode to find callers that still lack a grant.
    """

    def __init__(self) -> None:
        # One entry for each caller and method, least recently refused first.
        self._entries: dict[tuple[bytes, str], Refusal] = {}

    def note(self, caller: Caller, call: str, message: str, now_ms: int, *, is_repeated: bool = False) -> None:
        """Records a call. `is_repeated` says that this very call was noted before, so that it does not count twice."""
        key = caller.SerializeToString(), call
        entry = self._entries.pop(key) if key in self._entries else Refusal(caller=caller, call=call)
        self._entries[key] = entry
        entry.count = max(entry.count, 1) if is_repeated else entry.count + 1
        entry.message = clipped(message, MESSAGE_MAX_BYTES)
        entry.last_time.FromMilliseconds(now_ms)
        if len(self._entries) > MAX_REFUSALS:
            del self._entries[next(iter(self._entries))]

    def newest_first(self) -> list[Refusal]:
        return list(reversed(self._entries.values()))


class Quotas:
    """Per-caller limits at one node: calls per second (a token bucket) and open streams.

    The limits come from the caller's grant, and 0 means none. Calls and streams are counted per caller, not per grant,
    since many people may share a grant. The counts are in memory and not replicated.
    """

    def __init__(self) -> None:
        # For each caller, the calls left in its bucket and the time of the last refill. A full bucket allows one
        # second's calls.
        self._buckets: dict[_CallerKey, tuple[float, float]] = {}
        self._streams = Counter[_CallerKey]()

    def count_call(self, caller: Caller, grant: Grant, now_s: float) -> None:
        """Takes one call from the caller's bucket. Raises TooManyRequests if the bucket is empty."""
        if not (rate := grant.calls_per_s):
            return
        if len(self._buckets) >= _MAX_BUCKETS:
            self._buckets = {other: bucket for other, bucket in self._buckets.items() if bucket[1] > now_s - 1}
        key = caller.proof, caller.name
        left, counted_s = self._buckets.get(key, (rate, now_s))
        left = min(rate, left + (now_s - counted_s) * rate)
        if left < 1:
            raise TooManyRequests(f"{caller.name} may make {rate:,} calls a second at each node.", limit=str(rate))
        self._buckets[key] = left - 1, now_s

    def check_streams(self, caller: Caller, grant: Grant) -> None:
        """Raises TooManyRequests if the caller has more streams open than its grant allows."""
        if 0 < (limit := grant.streams) < self._streams[caller.proof, caller.name]:
            raise TooManyRequests(f"{caller.name} may have {limit:,} streams open at each node.", limit=str(limit))

    @contextmanager
    def stream(self, caller: Caller) -> Iterator[None]:
        """Counts a stream while it is open."""
        key = caller.proof, caller.name
        self._streams[key] += 1
        try:
            yield
        finally:
            self._streams[key] -= 1
            if not self._streams[key]:
                del self._streams[key]


class Call:
    """A proxy for a call's gRPC context that adds the caller's identity. Services retrieve it with `call_of`."""

    def __init__(self, guard: "Guard", method: str, context: RpcContext) -> None:
        self.method = method
        self.context = context
        self.guard = guard
        self.identity = guard.identify(context)
        self.caller = self.identity.caller
        self.mode = guard.mode_for(context)
        # The request that was authorized. For a client stream, this is the first message.
        self.request: Message | None = None
        # In OBSERVE mode: the reason with which the call is in the RefusalLog, or "". Each call counts only once.
        self.recorded = ""
        # In OBSERVE mode: the "not found" error with which ENFORCE would end the call. For a unary call it is recorded
        # only on success, since enforcing makes no difference to a call that fails anyway.
        self.not_found: RaftschedError | None = None

    def __getattr__(self, name: str) -> Any:
        return getattr(self.context, name)

    @property
    def binding(self) -> Grant | None:
        """The grant that restricts this call, or None if roles are not enforced."""
        return self.identity.grant if self.mode == ACCESS_MODE_ENFORCE else None


def call_of(context: RpcContext) -> Call | None:
    """Returns the Call behind a context, or None if the call was not authorized at all.

    `Guard` skips authorization when, for example, the access mode is OPEN and no token exists.
    """
    found: object = context
    return found if isinstance(found, Call) else None


async def require_queues(context: RpcContext, find: FindJobs, run: RunOnThread = asyncio.to_thread) -> None:
    """Raises PermissionDenied unless the caller may run the jobs that `find` returns, and their downstream jobs.

    A service calls this when it learns only from a name, a plan or a filter which jobs a request affects.
    """
    if (call := call_of(context)) is not None:
        await call.guard.authorize_jobs(call, find, run)


def observe(context: RpcContext, rehearse: Callable[[Grant], str]) -> None:
    """In OBSERVE mode, records what a service's own use of `Call.binding` would do to the call if roles were enforced.

    `rehearse` gets the caller's grant, and must change nothing. It raises the refusal, or returns a sentence that
    describes the change, or "".
    """
    if (call := call_of(context)) and call.mode == ACCESS_MODE_OBSERVE and call.identity.grant is not None:
        with call.guard.recording_refusals(call):
            call.guard.record(call, rehearse(call.identity.grant))


class Guard:
    """Authorizes the calls of one server. Used on that server's event loop.

    `node_grants` has the grants of the tokens in the node's own files, by token hash. `enforces` is the node setting
    `auth.enforce`, which enforces roles whatever the cluster's access mode is.
    """

    def __init__(
        self,
        gate: CoreGate,
        wall_ms: Callable[[], int],
        node_grants: Mapping[bytes, Grant],
        *,
        enforces: bool,
        initial_grants: Sequence[PutGrant] = (),
    ) -> None:
        self.refusals = RefusalLog()
        self.node_grants = node_grants
        self.enforces = enforces
        self._gate = gate
        self._core = gate.core
        self._wall_ms = wall_ms
        self._quotas = Quotas()
        self._initial_grants = InitialGrants(gate.core, initial_grants)
        # Whether this node has been healthy, and so up to date, at least once. Before that, its state may show an open
        # cluster that in fact enforces roles.
        self._was_current = False
        # Each open stream, with the function that ends it.
        self._streams: dict[Call, Callable[[RaftschedError], None]] = {}
        self._reviews: set[asyncio.Task[None]] = set()
        # The replicated time at which the cluster's mode became ENFORCE. It is None in any other mode, and 0 if the
        # mode was ENFORCE at this node's start.
        self._enforced_ms: int | None = 0

    def start(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._core.machine.access_watchers.append(self._on_change)
        self._note_mode()
        self._initial_grants.start()

    def stop(self) -> None:
        self._initial_grants.stop()
        with suppress(ValueError):
            self._core.machine.access_watchers.remove(self._on_change)

    @property
    def knows_tokens(self) -> bool:
        return bool(self.node_grants or self._core.machine.access.by_name)

    def open_until_ms(self, within_ms: int) -> float:
        """Returns the replicated time until which this node admitted callers without a role.

        That is infinity if it still does, and 0 if it has not done so in the last `within_ms`.
        """
        if self.enforces:
            return 0
        if self._enforced_ms is None or self._core.machine.access.mode != ACCESS_MODE_ENFORCE:
            return math.inf
        return self._enforced_ms if self.now_ms() - self._enforced_ms <= within_ms else 0

    def _note_mode(self) -> None:
        if self._core.machine.access.mode != ACCESS_MODE_ENFORCE:
            self._enforced_ms = None
        elif self._enforced_ms is None:
            self._enforced_ms = self._core.machine.now_ms

    def now_ms(self) -> int:
        try:
            return self._wall_ms()
        except ClockUnsure:
            return self._core.machine.now_ms

    def identify(self, context: RpcContext) -> Identity:
        """Identifies the caller.

        The HTTP port can have a read token and a write token of its own, which are valid only on that port. The context
        of an HTTP call therefore carries their grants, in `port_tokens`.
        """
        node_grants = {**getattr(context, "port_tokens", {}), **self.node_grants}
        return identify(context, self._core.machine.access, node_grants, self.now_ms)

    def mode_for(self, context: RpcContext) -> int:
        """Returns the access mode for a call: the cluster's mode, unless this node or the context demands ENFORCE.

        The HTTP port sets `demands_role` on its contexts if it has tokens of its own, or if it would otherwise be a way
        around the client certificates that the gRPC port requires.
        """
        is_strict = self.enforces or getattr(context, "demands_role", False)
        return ACCESS_MODE_ENFORCE if is_strict else self._core.machine.access.mode

    # --- unary calls ---

    async def unary(self, method: str, behaviour: Behaviour, request: Any, context: RpcContext) -> Any:
        """Authorizes and runs a unary call, and returns the part of the response that the caller may see."""
        # During a long poll, the cluster may begin to enforce roles, or the grant may expire.
        is_long = method in required_roles.LONG_POLLS
        if self._is_open(context) and not is_long:
            return await behaviour(request, context)
        call = await self.admit(method, context, request)
        access_state, grant = self._core.machine.access, call.binding
        if grant is not None and grant.namespace:
            response = await response_filter.call_and_filter(
                self._gate, grant, behaviour, request, cast("RpcContext", call)
            )
        else:
            response = await behaviour(request, cast("RpcContext", call))
        if grant is not None:
            await hidden_commands.hide(self._core.store, response, grant)
        if call.mode == ACCESS_MODE_OBSERVE:
            await self._observe_response(call, request, response)
        if (
            (is_long or access_state is not self._core.machine.access)
            and required_roles.rule_of(method).reads
            and self._has_changed(call)
        ):
            # The caller's grant changed while the read waited for the node to catch up. The response is newer than the
            # authorization, so authorize and read again.
            return await self.unary(method, behaviour, request, context)
        return response

    def in_parts(self, method: str, behaviour: Behaviour, request: Any, context: RpcContext) -> Awaitable[Any]:
        """Identifies the caller of a call that carries independent writes. `behaviour` passes each to `admit_part`."""
        if self._is_open(context):
            return behaviour(request, context)
        return self._identify_and_run(method, behaviour, request, context)

    async def _identify_and_run(self, method: str, behaviour: Behaviour, request: Any, context: RpcContext) -> Any:
        call = await self._identify_call(method, context)
        if call.identity.grant is None:
            await self.authorize(call, None)
        return await behaviour(request, cast("RpcContext", call))

    async def admit_part(self, call: Call, request: Message | None) -> None:
        """Like `admit`, for a caller that has been identified."""
        await self.authorize(call, request)
        self._check_quota(call, lambda grant: self._quotas.count_call(call.caller, grant, monotonic()))

    def _is_open(self, context: RpcContext) -> bool:
        return self._was_current and not self.knows_tokens and self.mode_for(context) == ACCESS_MODE_OPEN

    async def _observe_response(self, call: Call, request: Any, response: Any) -> None:
        """Records the call if ENFORCE would not have given it this response."""
        self.record(call, str(call.not_found or ""))
        grant = call.identity.grant
        if call.recorded or grant is None or not required_roles.rule_of(call.method).reads:
            return
        if await hidden_commands.hide(self._core.store, copy.deepcopy(response), grant):
            self.record(call, "With roles enforced, the response hides the arguments of shell commands.")
        if call.recorded or not grant.namespace:
            return

        async def copied(_request: Any, _context: RpcContext) -> Any:
            return copy.deepcopy(response)

        if await response_filter.call_and_filter(self._gate, grant, copied, request, call.context) != response:
            self.record(
                call, f"With roles enforced, the response omits what lies outside the namespace {grant.namespace}."
            )

    async def admit(self, method: str, context: RpcContext, request: Message | None = None) -> Call:
        """Identifies, authorizes and rate-limits a call, and narrows its request in place to the caller's grant.

        Raises Unauthenticated, PermissionDenied, TooManyRequests, and a "not found" error for an id outside the
        caller's namespace. If the check needs a linearizable read, also raises the errors of `CoreGate.wait_readable`.
        """
        call = await self._identify_call(method, context)
        await self.admit_part(call, request)
        return call

    def _check_quota(self, call: Call, check: Callable[[Grant], None]) -> None:
        """Runs `check` with the caller's grant. ENFORCE raises its TooManyRequests, and OBSERVE records it."""
        if call.mode == ACCESS_MODE_OPEN or call.identity.grant is None:
            return
        try:
            check(call.identity.grant)
        except TooManyRequests as error:
            if call.mode == ACCESS_MODE_ENFORCE:
                raise
            self.record(call, str(error))

    async def preview(self, method: str, context: RpcContext) -> Call:
        """Checks only the caller's role, so that a call can be refused before its request is read."""
        call = await self._identify_call(method, context, waits=False)
        if call.mode == ACCESS_MODE_ENFORCE:
            await self.authorize(call, None)
        return call

    async def _identify_call(self, method: str, context: RpcContext, *, waits: bool = True) -> Call:
        """Builds the Call. First catches up with the leader if this node's grants may be too stale to authorize it."""
        is_serving = self._core.health == cluster_pb2.NODE_HEALTH_SERVING
        self._was_current |= is_serving
        may_be_stale = not is_serving and (not self._was_current or self.mode_for(context) == ACCESS_MODE_ENFORCE)
        if method == required_roles.PUBLISH_BROADCASTS and self._was_current:
            # Broadcasts need no quorum, so they are authorized like reads, by the grants that this node knows.
            may_be_stale = False
        if waits and may_be_stale and not required_roles.rule_of(method).reads:
            # This node may be cut off or behind, and so may not know that the caller's grant was revoked. A write that
            # passed the check now could wait until the node has a quorum again, and then succeed. So catch up first.
            await self._gate.wait_readable(_CURRENT, context)
        call = Call(self, method, context)
        # A worker's stream (Connect) needs the grant in every access mode, because the worker gets only executions from
        # its token's namespace even if roles are not enforced.
        if call.identity.is_unknown and (call.mode == ACCESS_MODE_ENFORCE or method == required_roles.CONNECT):
            await self._initial_grants.wait(context)
            # The grant may just have been created through another node.
            await self._gate.wait_readable(_CURRENT, context)
            call = Call(self, method, context)
        return call

    async def authorize(self, call: Call, request: Message | None) -> None:
        """Checks the caller's role and the request's namespace and queues. Raises the refusal only in ENFORCE mode.

        In OBSERVE mode, checks a copy, so that the request is not narrowed.
        """
        call.request = request
        if call.mode == ACCESS_MODE_OPEN:
            return
        with self.recording_refusals(call):
            if call.mode == ACCESS_MODE_ENFORCE:
                await self._check(call, request)
            else:
                self.record(call, await self._check(call, copy.deepcopy(request)))

    async def authorize_jobs(self, call: Call, find: FindJobs, run: RunOnThread = asyncio.to_thread) -> None:
        """Implements `require_queues`.

        `find` runs on the thread that `run` chooses, and only if the caller's grant is restricted to some queues.
        """
        grant = call.identity.grant
        if call.mode == ACCESS_MODE_OPEN or grant is None or grants.ANY in grant.queues:
            return

        def read() -> None:
            with self._core.store.read() as view:
                check_jobs(grant, view, find(view))

        if required_roles.rule_of(call.method, call.request).runs:
            with self.recording_refusals(call):
                await run(read)

    def record(self, call: Call, message: str) -> None:
        """Adds the call to the RefusalLog, unless `message` is empty or the call is there already."""
        if message and not call.recorded:
            call.recorded = message if call.mode == ACCESS_MODE_OBSERVE else ""
            # As in the metrics, each send on a stream counts as a CreateJob.
            name = "CreateJob" if call.method == required_roles.SEND_JOBS else required_roles.call_name(call.method)
            self.refusals.note(call.caller, name, message, self.now_ms())

    def current_refusals(self) -> list[Refusal]:
        """Returns the records, newest first. A recorded stream that is still open has the present time.

        A worker makes one call that lasts for days. Its record must neither look old nor give way to newer ones.
        """
        for call in self._streams:
            if call.recorded:
                name = required_roles.call_name(call.method)
                self.refusals.note(call.caller, name, call.recorded, self.now_ms(), is_repeated=True)
        return self.refusals.newest_first()

    @contextmanager
    def recording_refusals(self, call: Call) -> Iterator[None]:
        """Records a refusal that is raised in the block. Errors propagate only in ENFORCE mode."""
        try:
            yield
        except RaftschedError as error:
            # `request_scope.py` reports an id from another namespace as "not found", to hide that it exists. The real
            # reason, PermissionDenied, is then the error's `__cause__`.
            reason = error.__cause__ if isinstance(error.__cause__, RaftschedError) else error
            if reason.code in _REFUSALS:
                self.record(call, str(reason))
            elif reason.code is Code.NOT_FOUND:
                call.not_found = reason
            if call.mode == ACCESS_MODE_ENFORCE:
                raise

    async def _check(self, call: Call, request: Message | None) -> str:
        """Raises the refusal, or narrows the request and returns what `confine` says about its meaning."""
        grant, rule = call.identity.grant, required_roles.rule_of(call.method, request)
        if grant is None:
            assert call.identity.refusal is not None
            raise call.identity.refusal
        required_roles.check_role(grant, rule, call.method)
        if request is None or grants.is_cluster_admin(grant):
            return ""
        hidden_commands.restrict_search(request, grant)
        return await confine(self._gate, grant, rule, request, call.context)

    def _has_changed(self, call: Call) -> bool:
        """Whether roles are now enforced, and the caller has no grant or a different one from when the call was
        admitted.
        """
        now = Call(self, call.method, call.context)
        return now.mode == ACCESS_MODE_ENFORCE and (now.binding is None or now.binding != call.binding)

    # --- streams ---

    async def stream(self, method: str, behaviour: Behaviour, request: Any, context: RpcContext) -> Any:
        """Authorizes and runs a streaming call.

        Aborts the stream if the caller's grant is revoked, changes or expires.
        """
        call = await self.admit(method, context, request if isinstance(request, Message) else None)
        reasons: list[RaftschedError] = []

        def end(reason: RaftschedError) -> None:
            if not reasons:
                reasons.append(reason)
                scope.reschedule(0)

        try:
            async with asyncio.timeout(None) as scope:
                with self._quotas.stream(call.caller):
                    self._check_quota(call, partial(self._quotas.check_streams, call.caller))
                    self.record(call, str(call.not_found or ""))
                    self._streams[call] = end
                    expiry = asyncio.create_task(self._review_at_expiry(call))
                    try:
                        return await behaviour(request, cast("RpcContext", call))
                    finally:
                        expiry.cancel()
                        del self._streams[call]
        except TimeoutError:
            if not reasons:
                raise
        raise reasons[0]

    async def _review_at_expiry(self, call: Call) -> None:
        if self._has_changed(call):
            # The grants changed while the stream was being admitted.
            await self._review(call)
        grant = call.identity.grant
        if grant is not None and grant.HasField("expire_time"):
            while (left_ms := grant.expire_time.ToMilliseconds() - self.now_ms()) > 0:  # noqa: ASYNC110 The clock may be set.
                await asyncio.sleep(left_ms / 1000)
            await self._review(call)

    def _on_change(self) -> None:
        """Schedules a review of the open streams. The core thread calls this when grants or the access mode change."""
        self._loop.call_soon_threadsafe(self._start_review)

    def _start_review(self) -> None:
        self._note_mode()
        task = self._loop.create_task(self._review(*self._streams))
        self._reviews.add(task)
        task.add_done_callback(self._reviews.discard)

    async def _review(self, *calls: Call) -> None:
        """Authorizes open streams again, and aborts those that are no longer allowed.

        A stream that is still allowed, but under different restrictions, is aborted with a retryable error, so that the
        client reopens it.
        """
        for call in calls:
            if call not in self._streams:
                continue
            now, reason = Call(self, call.method, call.context), None
            if now.mode == call.mode and now.identity.grant == call.identity.grant:
                continue
            asked = copy.deepcopy(call.request)
            try:
                await self.authorize(now, asked)
            except RaftschedError as error:
                reason = error
            if now.mode == ACCESS_MODE_OBSERVE:
                self._check_quota(now, partial(self._quotas.check_streams, now.caller))
                self.record(now, str(now.not_found or ""))
            if reason is None and (asked != call.request or now.identity.grant not in (None, call.identity.grant)):
                reason = NodeNotReady("The access rules have changed; open the stream again.")
            if reason is not None and call in self._streams:
                self._streams[call](reason)
            call.mode, call.identity, call.caller, call.recorded = now.mode, now.identity, now.caller, now.recorded
