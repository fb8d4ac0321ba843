"""The shared state of one trial: the real node, the model, and snapshots of what the API shows."""

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from google.protobuf.message import Message

from raftsched.client import Event, EventBatch, Execution, Job, LimitScope, RaftschedError, SyncClient
from raftsched.state.queries.feed import FeedFilter, read_batch
from tests.reference.deployments import Resource
from tests.reference.jobs import MINUTE_MS
from tests.reference.jobs import Job as ModelJob
from tests.reference.long_flows import LongFlows
from tests.reference.node import READY_ENOUGH, Wire
from tests.reference.specs import TENANT, TENANT_LIMIT, calendar_of

NAMESPACES = ("default", "staging")


class RuleBroken(Exception):
    """A rule is violated. Rule 0 covers any other difference between the cluster and the model."""

    def __init__(self, rule: int, text: str) -> None:
        super().__init__(text)
        self.rule = rule


@dataclass
class Step:
    """The record of one operation.

    The operation fills it in before its call, so that a failure report can describe it.
    """

    rng: random.Random
    namespace: str
    text: str = ""
    # The rule that a wrong effect on `targets` breaks.
    rule: int = 0
    targets: list[ModelJob] = field(default_factory=list)
    # The call ends its targets or their executions.
    ends: bool = False
    # The call changes something, and so belongs in the audit trail.
    is_audited: bool = False
    removes_history: bool = False


class Request(NamedTuple):
    """A call with a request id, which a later step may repeat."""

    step: Step
    call: Callable[[], Any]
    result: Any


@dataclass(frozen=True)
class Seen:
    """A snapshot of all jobs and executions by id, with the events since the previous snapshot."""

    jobs: dict[int, Job]
    executions: dict[int, Execution]
    events: list[Event]
    index: int = 0


class World:
    """The real node, its clients and the model.

    `before` and `seen` are the snapshots before and after the current step.
    """

    def __init__(self, wire: Wire, features: frozenset[str]) -> None:
        self.wire, self.node, self.features = wire, wire.node, features
        self.sessions = self.node.open()
        self.model = LongFlows(self.node.now_ms)
        self.clients: dict[str, SyncClient] = {namespace: wire.client(namespace) for namespace in NAMESPACES}
        self.client = self.clients["default"]
        # The application's file for each namespace.
        self.files: dict[str, dict[str, Resource]] = {namespace: {} for namespace in NAMESPACES}
        # The fencing tokens of the running executions.
        self.tokens: dict[int, int] = {}
        # By namespace and handler: the number of consecutive leases that have passed over its waiting work.
        self.passed_over: dict[tuple[str, str], int] = {}
        self.served_lanes: set[tuple[str, str]] = set()
        # While the service is down, no attempt succeeds.
        self.is_service_down = False
        # By the scope and name of a limit: "circuit_breaker" or "ignore_streaks".
        self.circuit_options: dict[tuple[LimitScope, str], str] = {}
        # The rare states that have occurred, so that a test can require them of a seed.
        self.reached: set[str] = set()
        self.newest_record = 0
        self.requests: list[Request] = []
        # The (command, reason, job state) of each advice from `why` that has already been run.
        self.advised: set[object] = set()
        # For rule 20: the tick that counts against each job, and each execution's end, failures and pauses.
        self.failing_ticks: dict[ModelJob, int | None] = {}
        self.outcomes: dict[object, tuple[bool, int, int]] = {}
        self._index = 0
        self.before = self.seen = Seen({}, {}, [])
        for namespace in NAMESPACES if "calendars" in features else ():
            self.model.put_calendar(namespace, {self.node.now_ms + minute * MINUTE_MS for minute in (-2, 3)})
            self.clients[namespace].put_calendar(calendar_of(self.model.closed[namespace]))
            self.newest_record = next(self.client.audit(page_size=1)).id
        if "limits" in features:
            self.client.put_limit(
                LimitScope.TENANT, "*" if "default limit" in features else TENANT, concurrency=TENANT_LIMIT
            )
            if {"default limit", "inherited limit"} <= features:
                # A tenant's own limit keeps the default's concurrency, unless it sets one.
                self.client.put_limit(LimitScope.TENANT, TENANT, weight=2)
            self.newest_record = next(self.client.audit(page_size=1)).id

    def call(self, service: str, method: str, request: Message) -> Any:
        """Calls an RPC directly, where the SDK hides the call or a part of its response."""
        client = self.client
        return client._run(client._client._call(lambda stubs: getattr(getattr(stubs, service), method), request))

    @property
    def is_queue_full(self) -> bool:
        """Whether the node may leave due work unfired."""
        ready = sum(one.state == "PENDING" for one in self.seen.executions.values())
        return "backlogs" in self.features and ready >= READY_ENOUGH

    def move_clock(self, now_ms: int) -> None:
        self.node.now_ms = self.model.now_ms = now_ms

    def new_events(self) -> EventBatch:
        self.node.machine.commit()
        with self.node.store.read() as view:
            return EventBatch(read_batch(view, self._index, FeedFilter()))

    def take_snapshot(self) -> None:
        self.before, self.seen = self.seen, self.peek()
        self._index = self.seen.index

    def peek(self) -> Seen:
        """Returns a snapshot of the current state, without consuming its events."""
        batch = self.new_events()
        jobs = {job.id: job for job in self.client.list(namespace="*", page_size=1_000)}
        # A list does not set `awaits_replay`.
        jobs |= {job.id: self.client.get(job.id) for job in jobs.values() if job.state == "UPSTREAM_FAILED"}
        executions = {one.id: one for one in self.client.find_executions(namespace="*", page_size=1_000)}
        return Seen(jobs, executions, [*batch], batch.index)


def attempt(call: Callable[..., Any], *arguments: Any, **named: Any) -> Any:
    """Returns the response, or the error if the call is refused."""
    try:
        return call(*arguments, **named)
    except RaftschedError as error:
        if "error_id" in error.metadata or error.retryable:
            raise
        return error


def expect(response: Any, is_accepted: bool | None, rule: int) -> bool:
    """Checks a result of `attempt` against the model's `is_accepted`, where None allows both.

    Returns whether it was accepted.
    """
    if isinstance(response, RaftschedError) == is_accepted:
        raise RuleBroken(rule, f"the call was refused: {response}" if is_accepted else "the call must be refused")
    return not isinstance(response, RaftschedError)
