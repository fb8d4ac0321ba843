"""Simulated clients that make random API calls through any node.

They create, change, cancel, replay and read jobs, and they also repeat requests and reuse request ids. They record
requests and confirmations in the ledger, which the final checks compare with the cluster's state.
"""

import asyncio
import random
from collections.abc import Callable
from typing import Any

from google.protobuf.message import Message

from raftsched.model.errors import (
    ExecutionNotFound,
    IdempotencyConflict,
    IllegalTransition,
    InvalidField,
    JobFinished,
    JobNotFound,
    JobRunning,
    NameTaken,
    NoQuorum,
    OutcomeUnknown,
    RaftschedError,
    ReadTimeout,
    UnknownName,
)
from raftsched.model.handler_sets import CRONTAB_SOURCE_LABEL, SHELL_HANDLER
from raftsched.v1 import execution_pb2, job_pb2, limit_pb2
from tests.sim.actors.blocks import BLOCK, BLOCK_EVERY_S, MOST_BLOCKS
from tests.sim.actors.change_calls import ChangeCalls, check_became_invalid, draw_dependent_settings, draw_policies
from tests.sim.actors.create_requests import creation, draw_namespace, draw_settings
from tests.sim.actors.handlers import FAILING, HANDLERS, MOODY
from tests.sim.actors.specs import Spec
from tests.sim.checks.dependencies import ANY_FAILED, RULES
from tests.sim.checks.ledger import JobRecord, Ledger
from tests.sim.checks.searches import page_through
from tests.sim.faults.backlogs import BURST, BURST_EVERY_S, MOST_BURSTS, OTHERS, TENANT
from tests.sim.world.calls import CallResult
from tests.sim.world.loop import SimLoop
from tests.sim.world.network import Network
from tests.sim.world.node import SimNode
from tests.sim.world.timeline import Timeline, Violation

CALL_TIMEOUT_S = 6.0
# How often a call is tried while its outcome is unknown.
MOST_TRIES = 6
PAUSE_S = (0.1, 2.5)
# How long request ids are kept in seeds with short retention. This is longer than a client retries a call.
REQUEST_ID_AGE_MS = 90_000
REPEATS_WITHIN_MS = 30_000
# The limit on live recurring jobs across all clients. These jobs keep running until the simulation ends.
MOST_RECURRING = 14
NAMES = tuple(f"name-{number}" for number in range(6))


class NoResponse(Exception):
    """The node or the network failed during the call, so the outcome is unknown."""


class SimClient(ChangeCalls):
    """Makes one random call after another while `is_open` is true."""

    def __init__(
        self,
        number: int,
        *,
        nodes: list[SimNode],
        timeline: Timeline,
        network: Network,
        loop: SimLoop,
        rng: random.Random,
        ledger: Ledger,
        cluster_ms: Callable[[], int],
    ) -> None:
        self.number = number
        self.is_open = True
        self.has_ended = False
        self.pause_s = PAUSE_S
        # The names of the methods that are chosen much more often than the others.
        self.favoured: tuple[str, ...] = ()
        self.has_bursts = self.has_namespaces = self.has_fifo = self.has_short_streaks = False
        self._nodes = nodes
        self._timeline = timeline
        self._network = network
        self._loop = loop
        self._rng = rng
        self._ledger = ledger
        self._cluster_ms = cluster_ms
        self._requests = 0
        self._tries = 0
        self._recent_requests = []

    def start(self) -> None:
        self._loop.create_task(self._run())

    async def _run(self) -> None:
        work = (
            (self._create, 5),
            (self._create_batch, 3),
            (self._create_workflow, 1),
            (self._create_dependent, 2),
            (self._create_burst, 2),
            (self._repeat, 1),
            (self._reuse_request_id, 1),
            (self._cancel, 3),
            (self._replay, 2),
            (self._act_in_bulk, 1),
            (self._read, 3),
            (lambda: page_through(self._call, self._rng), 1),
            (self._pause, 1),
            (self._resume, 2),
            (self._trigger, 2),
            (self._send_late_copy, 2),
            (self._cancel_execution, 1),
            (self._retry_execution, 1),
            (self._put_limit, 1),
            (self._change_calendar, 1),
            (self._delete_calendar, 1),
            (self._update, 3),
            (self._reschedule, 1),
            (self._backfill, 1),
            (self._cancel_backfill, 1),
            (self._delete, 1),
            (self._change_circuits, 3 * self.has_short_streaks),
        )
        choices = [call for call, weight in work for _ in range(weight)]
        choices += [getattr(self, name) for name in self.favoured for _ in range(12)]
        while self.is_open:
            await asyncio.sleep(self._rng.uniform(*self.pause_s))
            try:
                await self._rng.choice(choices)()
            except NoResponse:
                self._ledger.count("calls given up")
        self.has_ended = True

    # --- operations -------------------------------------------------------------------------------------------------

    async def _create(self) -> None:
        record = self._record()
        if self._rng.random() < 0.15:
            record.name = self._rng.choice(NAMES)
        await self._submit_creation([record])

    async def _create_due(self) -> None:
        """Creates a single job that is due at once. The node fires and leases it in the entry that creates it."""
        record = self._record(depends=True)
        record.due_ms = record.asked_ms - self._rng.randint(0, 500)
        draw_settings(record, self._rng, has_fifo=self.has_fifo)
        await self._submit_creation([record])

    async def _create_batch(self) -> None:
        await self._submit_creation([self._record() for _ in range(self._rng.randint(2, 12))])

    async def _create_workflow(self) -> None:
        """Creates a workflow. Recurring roots share one schedule, and every other step depends on earlier steps."""
        rng = self._rng
        roots = [self._record() for _ in range(rng.randint(1, 2))]
        for other in [root for root in roots if root.is_recurring != roots[0].is_recurring]:
            roots.remove(other)
            del self._ledger.jobs[other.key]
        records = roots
        if roots[0].is_recurring:
            for root in roots[1:]:
                root.spec = roots[0].spec
        for _ in range(rng.randint(1, 4)):
            record = self._record(depends=True)
            record.upstreams = [one.key for one in rng.sample(records, rng.randint(1, min(3, len(records))))]
            record.rule, record.follows_ticks = rng.choice(RULES), roots[0].is_recurring
            draw_dependent_settings(record, rng)
            records = [*records, record]
        self._maybe_make_error_step(records[-1])
        for record in records:
            record.is_node = True
        await self._submit_creation(records)

    async def _create_dependent(self) -> None:
        """Creates a job that depends on existing jobs, which may be workflow steps and may have finished."""
        rng = self._rng
        known = [one for one in self._ledger.jobs.values() if one.job_id and not one.is_delete_asked]
        known = [one for one in known if one.rule != ANY_FAILED]
        lately = [one for one in known if not one.is_recurring][-15:]
        recurring = [one for one in known if one.is_recurring and one.cancel_asked_ms is None]
        chosen = rng.sample(lately, min(len(lately), rng.randint(0, 2)))
        if recurring and rng.random() < 0.5:
            chosen += rng.sample(recurring, min(len(recurring), rng.choice((1, 1, 2))))
        if not chosen:
            return
        record = self._record(depends=True)
        record.settings.namespace = chosen[0].settings.namespace
        chosen = [one for one in chosen if one.settings.namespace == record.settings.namespace]
        record.upstreams = [one.key for one in chosen]
        record.upstream_ids = [one.job_id for one in chosen]
        record.rule = rng.choice(RULES)
        self._maybe_make_error_step(record)
        record.follows_ticks = any(one.is_recurring or one.follows_ticks for one in chosen)
        draw_dependent_settings(record, rng)
        await self._submit_creation([record])

    async def _create_revivable(self) -> None:
        """Creates a job that often becomes a dead letter whose replay succeeds, and a job that needs its success."""
        upstream = self._record(depends=True)
        upstream.handler, upstream.due_ms = MOODY, upstream.asked_ms
        await self._submit_creation([upstream])
        if upstream.job_id:
            record = self._record(depends=True)
            record.settings.namespace, record.rule = upstream.settings.namespace, job_pb2.DEPENDENCY_RULE_ALL_SUCCESS
            record.upstreams, record.upstream_ids = [upstream.key], [upstream.job_id]
            await self._submit_creation([record])

    def _maybe_make_error_step(self, record: JobRecord) -> None:
        """Gives the rule ANY_FAILED to every third job."""
        if len(self._ledger.jobs) % 3 == 0:
            record.rule = ANY_FAILED

    def _is_any_gone(self, upstreams: list[str]) -> bool:
        """Whether any of these jobs may have been deleted, or removed by retention."""
        records = [self._ledger.jobs[key] for key in upstreams]
        return any(one.is_delete_asked or one.job_id in self._ledger.archive.jobs for one in records)

    async def _create_burst(self) -> None:
        """Creates a backlog for one tenant with a concurrency limit of one, and a few jobs of other tenants."""
        rng = self._rng
        most = min(MOST_BURSTS, 1 + int(self._timeline.now_s / BURST_EVERY_S))
        if not self.has_bursts or self._ledger.calls.get("bursts", 0) >= most:
            return
        self._ledger.count("bursts")
        limit = limit_pb2.Limit(scope=limit_pb2.LIMIT_SCOPE_TENANT, name=TENANT, concurrency=1)
        await self._call("put_limit", limit_pb2.PutLimitRequest(limit=limit))
        due_ms = self._cluster_ms() // 1000 * 1000 + rng.choice((1_000, 3_000))
        burst = [self._record(depends=True) for _ in range(rng.randint(*BURST))]
        others = [self._record(depends=True) for _ in range(rng.randint(*OTHERS))]
        for record in burst:
            record.handler, record.due_ms, record.settings.tenant = "quick", due_ms, TENANT
        for record in others:
            record.due_ms, record.settings.tenant = due_ms + rng.randint(0, 400), rng.choice(("", "a", "b"))
        await self._submit_creation(burst)
        await self._submit_creation(others)

    async def _create_block(self) -> None:
        """Creates a burst, and then similar jobs with consecutive ids and one due time, as a batch or a workflow."""
        rng = self._rng
        if self._ledger.calls.get("blocks", 0) >= min(MOST_BLOCKS, 1 + self._timeline.now_s // BLOCK_EVERY_S):
            return
        self._ledger.count("blocks")
        await self._create_burst()
        # Overdue jobs put the fire loop behind immediately.
        due_ms = (self._cluster_ms() or self._timeline.true_ms) + rng.choice((-100, -100, 3_000))
        handler, is_workflow = rng.choice(("quick", "flaky", "flaky", "broken")), rng.random() < 0.5
        records = [self._record(depends=True) for _ in range(rng.randint(*BLOCK))]
        for at, record in enumerate(records):
            record.handler, record.is_node = handler, is_workflow
            if is_workflow and at > len(records) // 2:
                record.upstreams = [one.key for one in rng.sample(records[:at], rng.randint(1, 4))]
                record.rule = rng.choice(RULES)
            else:
                record.due_ms = due_ms
        await self._submit_creation(records)

    async def _repeat(self) -> None:
        """Repeats a confirmed create request, which must return the same jobs."""
        records = self._confirmed_request()
        if not records:
            return
        try:
            response = await self._call(*creation(records))
        except InvalidField as error:
            raise Violation(
                f"request {records[0].request_id} was confirmed, but its repeat is invalid: {error}"
            ) from error
        ids = [response.job.id] if len(records) == 1 else list(response.job_ids)
        if not response.existed or ids != [record.job_id for record in records]:
            raise Violation(f"request {records[0].request_id} repeated: {ids}, existed {response.existed}")

    def _check_removed(self, records: list[JobRecord]) -> None:
        """Raises Violation unless all these jobs were deleted or removed. Called when their create got JobNotFound."""
        # A payload starts with the job's key. An update may have changed the rest.
        gone = {payload.partition("/")[0] for payload in self._ledger.archive.payloads.values()}
        if not all(record.is_delete_asked or record.key in gone for record in records):
            raise Violation(f"the jobs of request {records[0].request_id} were created and are not there")
        self._ledger.count("creates of what is removed")

    async def _reuse_request_id(self) -> None:
        """Reuses a confirmed request id with a different payload, which must be refused."""
        records = self._confirmed_request()
        if not records:
            return
        method, request = creation(records)
        job = request.job if method == "create" else request.nodes[0].job if method == "workflow" else request.jobs[0]
        job.payload = b"another"
        try:
            await self._call(method, request)
        except IdempotencyConflict:
            return
        except InvalidField:
            # The cluster validated it as a new request, and its schedule has ended in the meantime.
            return
        raise Violation(f"request {records[0].request_id} was accepted with different content")

    async def _cancel(self) -> None:
        records = [record for record in self._ledger.jobs.values() if record.job_id]
        if not records:
            return
        record = self._rng.choice(records[-60:])
        if record.cancel_asked_ms is None:
            record.cancel_asked_ms = self._cluster_ms()
        request = self._with_request_id(job_pb2.CancelJobRequest(id=record.job_id))
        try:
            response = await self._call("cancel", request)
        except (JobRunning, JobFinished):
            self._ledger.count("cancels refused")
            return
        except JobNotFound:
            self._check_deleted(record)
            return
        if response.job.state != job_pb2.JOB_STATE_CANCELLED:
            raise Violation(f"job {record.job_id} is {response.job.state} after its cancel was confirmed")
        self._record_confirmation(response.index, "cancels")
        self._remember_for_duplicate("cancel", request, record)
        if record.cancel_confirmed_ms is None:
            record.cancel_confirmed_ms = self._cluster_ms()

    async def _replay(self) -> None:
        request = execution_pb2.ListDeadLettersRequest(page_size=100)
        request.read.linearizable = True
        try:
            response = await self._call("dead_letters", request)
        except UnknownName:
            # No client has created a job yet.
            return
        dead = [letter.execution.id for letter in response.dead_letters]
        if not dead:
            return
        # Replays of the handlers in FAILING never succeed.
        hopeful = [one.execution.id for one in response.dead_letters if one.handler not in FAILING]
        if hopeful and self._rng.random() < 0.6:
            dead = hopeful
        chosen = self._rng.sample(dead, min(len(dead), 2))
        keeps = chosen[0] % 2 == 0
        replay = execution_pb2.ReplayDeadLettersRequest(execution_ids=chosen, keep_progress=keeps)
        try:
            replayed = await self._call("replay", replay)
        except (IllegalTransition, ExecutionNotFound):
            # The job was cancelled or deleted, or the dead letter was replayed or discarded meanwhile.
            return
        self._ledger.response_index = max(self._ledger.response_index, replayed.index)
        for old, new in zip(chosen, replayed.new_execution_ids, strict=True):
            if self._ledger.replays.setdefault(old, new) != new:
                raise Violation(f"dead letter {old} was replayed as {self._ledger.replays[old]} and as {new}")
            self._ledger.count("replays")

    async def _read(self) -> None:
        """Checks that a linearizable read sees every change that was confirmed to any client before the read began."""
        records = [record for record in self._ledger.jobs.values() if record.job_id]
        known = self._ledger.response_index
        request = job_pb2.GetJobRequest()
        request.read.linearizable = True
        record = self._rng.choice(records[-20:]) if records else None
        request.id = record.job_id if record is not None else 1
        was_cancelled = record is not None and record.cancel_confirmed_ms is not None
        try:
            response = await self._call("get", request)
        except JobNotFound:
            if record is not None:
                self._check_deleted(record)
            return
        if response.index < known:
            raise Violation(f"a linearizable read at {response.index} does not see the confirmed index {known}")
        if record is not None and response.job.payload.decode().partition("/")[0] != record.key:
            raise Violation(f"job {record.job_id} has the payload {response.job.payload!r}, not {record.key}")
        if was_cancelled and response.job.state != job_pb2.JOB_STATE_CANCELLED:
            raise Violation(f"job {record.job_id} was cancelled and is {response.job.state}")  # type: ignore[union-attr]
        self._ledger.count("reads")

    # --- creating ---------------------------------------------------------------------------------------------------

    def _record(self, *, depends: bool = False) -> JobRecord:
        """Adds a job with a random handler to the ledger. Unless `depends`, it also gets a schedule and settings."""
        rng = self._rng
        self._ledger.jobs_asked += 1
        record = JobRecord(
            key=f"k{self._ledger.jobs_asked}",
            handler=rng.choice(HANDLERS),
            request_id="",
            # Before the first entry there is no replicated clock.
            asked_ms=self._cluster_ms() or self._timeline.true_ms,
            asked_s=self._loop.time(),
        )
        if record.handler == SHELL_HANDLER:
            record.settings.labels[CRONTAB_SOURCE_LABEL] = "root"
        now_ms = max(self._timeline.true_ms, self._cluster_ms())
        recurring = sum(1 for job in self._ledger.jobs.values() if job.is_recurring and job.cancel_confirmed_ms is None)
        if depends:
            pass
        elif recurring < MOST_RECURRING and rng.random() < 0.3:
            record.overlap, record.catch_up = draw_policies(record.settings, rng)
            if rng.random() < 0.15:
                record.settings.max_runs = rng.randint(1, 8)
            if rng.random() < 0.15:
                record.settings.pause_after_failures = rng.randint(1, 3)
            record.spec = Spec.drawn(rng, now_ms)
        else:
            # Due times are whole seconds, so that many jobs are due together.
            record.due_ms = now_ms // 1000 * 1000 + rng.choice((0, 0, 1_000, 3_000, rng.randint(2, 45) * 1_000))
        if not depends:
            draw_settings(record, rng, has_fifo=self.has_fifo)
        self._ledger.jobs[record.key] = record
        return record

    async def _submit_creation(self, records: list[JobRecord]) -> None:
        self._requests += 1
        for record in records:
            record.request_id = f"{self.number}-{self._requests}"
            if self._requests % 2:
                # The form of a generated id. This client repeats confirmed requests, so it releases only an unused tag.
                record.request_id = f"auto.{self.number:016x}{self._requests:016x}.{'f' * 32}"
        if self.has_namespaces and not records[0].upstream_ids:
            draw_namespace(records, self._rng)
        await self._put_calendars(record.spec for record in records if record.spec is not None)
        try:
            response = await self._call(*creation(records))
        except (NameTaken, InvalidField) as error:
            if isinstance(error, InvalidField):
                check_became_invalid(error)
            if self._tries == 1:
                # After a retry, an earlier try could still be in flight and find the name free.
                for record in records:
                    del self._ledger.jobs[record.key]
            self._ledger.count(f"creates refused {type(error).__name__}")
            return
        except JobNotFound:
            if records[0].upstream_ids and self._is_any_gone(records[0].upstreams):
                self._ledger.count("creates without an upstream")
                if self._tries == 1:
                    del self._ledger.jobs[records[0].key]
                return
            # The response took so long that the jobs were created and removed in the meantime.
            self._check_removed(records)
            return
        ids = [response.job.id] if len(records) == 1 else list(response.job_ids)
        if records[0].is_node:
            self._ledger.count("workflows")
        elif records[0].upstream_ids:
            self._ledger.count("dependents by tick" if records[0].follows_ticks else "dependents")
        confirmed_ms = self._cluster_ms()
        for record, job_id in zip(records, ids, strict=True):
            record.job_id, record.confirmed_ms = job_id, confirmed_ms
        self._ledger.response_index = max(self._ledger.response_index, response.index)
        self._ledger.count("creates")

    def _confirmed_request(self) -> list[JobRecord]:
        """Returns the jobs of a random recent create request that was confirmed, or an empty list."""
        confirmed = [record for record in self._ledger.jobs.values() if record.job_id]
        if not confirmed:
            return []
        request_id = self._rng.choice(confirmed[-40:]).request_id
        chosen = [record for record in confirmed if record.request_id == request_id]
        is_old = self._age_ms(chosen[0]) > REPEATS_WITHIN_MS
        return [] if is_old or any(record.is_delete_asked for record in chosen) else chosen

    # --- calls ------------------------------------------------------------------------------------------------------

    async def _call(self, method: str, request: Message) -> Any:
        """Returns the response, or raises a definite error. Retries on random nodes while the outcome is unknown."""
        for self._tries in range(1, MOST_TRIES + 1):
            try:
                return await self._try(method, request, self._rng.choice(self._nodes))
            except (NoResponse, OutcomeUnknown, NoQuorum, ReadTimeout):
                await asyncio.sleep(self._rng.uniform(0.05, 1.0))
            except RaftschedError as error:
                if error.code.name not in ("UNAVAILABLE", "RESOURCE_EXHAUSTED"):
                    raise
                await asyncio.sleep(self._rng.uniform(0.05, 1.0))
        raise NoResponse

    async def _try(self, method: str, request: Message, node: SimNode) -> Any:
        """Makes one call to one node. Raises the node's error, or NoResponse."""
        pending: asyncio.Future[CallResult] = self._loop.create_future()
        if not self._network.can_reach(self.number, node.number) or not node.is_up:
            await asyncio.sleep(0.01)
            raise NoResponse
        deadline_s = self._loop.time() + CALL_TIMEOUT_S
        life = node.lives
        data = request.SerializeToString()
        request_type = type(request)

        def deliver(result: CallResult) -> None:
            if not pending.done():
                pending.set_result(result)

        def respond(found: CallResult) -> None:
            if (node.number, self.number) not in self._network.cuts:
                delay_us = self._network.delay_us(node.number, self.number)
                self._timeline.after(delay_us, lambda: deliver(found))

        def arrive() -> None:
            if node.is_up and node.lives == life and (self.number, node.number) not in self._network.cuts:
                node.serve(method, request_type.FromString(data), deadline_s, respond)

        self._timeline.after(self._network.delay_us(self.number, node.number), arrive)
        try:
            async with asyncio.timeout(CALL_TIMEOUT_S):
                found = await pending
        except TimeoutError:
            raise NoResponse from None
        if found.error is not None:
            raise found.error
        if found.response is None:
            raise NoResponse
        return found.response
