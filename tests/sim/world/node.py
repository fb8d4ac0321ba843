"""One node across its restarts: the real core, engine and services on a simulated clock, disk and network."""

import random
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import lmdb
from google.protobuf.message import Message

from raftsched.api.access.guard import Guard
from raftsched.api.access.service import AccessService, sign_in_of
from raftsched.api.apply.service import ApplyService
from raftsched.api.bulk.service import BulkService
from raftsched.api.calls.answers import answer_once, may_undo
from raftsched.api.calls.grpc_types import END_OF_STREAM
from raftsched.api.calls.unknown_fields import check_on_arrival
from raftsched.api.children.service import ChildService
from raftsched.api.core_gate import CoreGate
from raftsched.api.executions.dedup_service import DedupService
from raftsched.api.executions.service import ExecutionService
from raftsched.api.executions.worker_service import WorkerService, worker_settings
from raftsched.api.explain.service import ExplainService
from raftsched.api.jobs.service import JobService
from raftsched.api.queues.limit_service import LimitService
from raftsched.api.queues.service import QueueService
from raftsched.api.schedules.backfill_service import BackfillService
from raftsched.api.schedules.calendar_service import CalendarService
from raftsched.api.workflows.service import WorkflowService
from raftsched.internal.v1 import peer_pb2
from raftsched.model.errors import RaftschedError, StoreCorrupt
from raftsched.model.levels import Release
from raftsched.node.config import NodeConfig
from raftsched.node.environment import EngineEnvironment
from raftsched.raft import log_records
from raftsched.raft.log import RaftLog
from raftsched.raft.replica import Replica
from raftsched.v1 import job_pb2, worker_pb2
from tests.sim.actors.batch_calls import change_key, create_in_bulk, goes_in_bulk
from tests.sim.checks.message_watch import take_watched
from tests.sim.checks.witness import Witness
from tests.sim.world.calls import CallContext, CallResult, StreamContext
from tests.sim.world.clocks import SimClock
from tests.sim.world.core import SimCore, SimEngine
from tests.sim.world.cpu import Cpu
from tests.sim.world.disk import Disk, SimBackground
from tests.sim.world.loop import SimLoop
from tests.sim.world.network import Connection, Network
from tests.sim.world.peers import SimPeers
from tests.sim.world.timeline import SECOND_US, Timeline, Violation

# The range of durations of one iteration of the core on an otherwise idle machine, apart from its commands (cpu.py).
ROUND_US = (30, 250)
# The number of final log entries whose terms are remembered while a node is down.
REMEMBERED_TERMS = 100


class SimNode:
    """A machine that runs one node, and that the faults crash, pause and corrupt.

    `was_corrupted` means that a fault has corrupted its files, and `is_corrupt` that the node has detected this.
    `lives` counts its starts, so that callbacks of an earlier process can be dropped. `replay_us` is the duration of
    the iterations that have applied an entry up to `backlog_index`; `Simulation.await_recovery` resets both.
    """

    def __init__(
        self,
        number: int,
        directory: Path,
        *,
        members: int,
        timeline: Timeline,
        network: Network,
        witness: Witness,
        rng: random.Random,
        settings: dict[str, Any],
        round_us: tuple[int, int],
        cpu_slowdown: int,
        find: Callable[[int], "SimNode"],
    ) -> None:
        self.number = number
        self.directory = directory
        self.clock = SimClock(timeline)
        self.cpu = Cpu(self.clock, cpu_slowdown)
        self.disk = Disk(directory)
        self.core: SimCore | None = None
        self.is_paused = False
        self.is_corrupt = False
        self.was_corrupted = self._had_joined = False
        self.lives = 0
        self.release = Release("today")
        self.fatal: Exception | None = None
        self.resumed_us = 0
        self.backlog_index = self.replay_us = 0
        # The terms of the last log entries: by index while the node is down, and as (index, term) for its lost disks.
        self._terms_on_disk: dict[int, int] = {}
        self.lost_terms: set[tuple[int, int]] = set()
        self.on_stopped: Callable[[], None] = lambda: None
        self._timeline = timeline
        self._network = network
        self._witness = witness
        self._rng = rng
        self._find = find
        self._others = [other for other in range(1, members + 1) if other != number]
        self._round_us = round_us
        self._config = NodeConfig(
            node_id=number,
            data_dir=directory,
            listen=f"n{number}:1",
            peers={other: f"n{other}:1" for other in range(1, members + 1)},
            **settings,
        )
        self._next_round_us: int | None = None
        self._busy_until_us = 0

    # --- facts ------------------------------------------------------------------------------------------------------

    @property
    def is_up(self) -> bool:
        return self.core is not None

    @property
    def is_responsive(self) -> bool:
        return self.core is not None and not self.is_paused

    @property
    def live(self) -> SimCore:
        assert self.core is not None
        return self.core

    @property
    def replica(self) -> Replica:
        return self.live.engine.replica

    @property
    def leads(self) -> bool:
        return self.core is not None and self.core.engine.replica.is_leader

    @property
    def has_durably_joined(self) -> bool:
        """Whether this node's disk counts for a quorum: it once had all committed entries, and has stored that fact."""
        if self.core is None or self.is_corrupt or self.was_corrupted:
            return False
        log = self.core.engine.log
        with log._env.begin() as txn:
            state = txn.get(log_records.STATE_KEY, db=log._state_db)
        # Memory and disk must agree, since the node may have lost entries without having stored that yet.
        return log.joined and state is not None and log_records.LogState.unpack(state).joined

    @property
    def disk_counts(self) -> bool:
        """Like `has_durably_joined`, but also valid while the node is down."""
        return (
            self.has_durably_joined
            if self.is_up
            else self._had_joined and not self.was_corrupted and not self.is_corrupt
        )

    def term_on_disk(self, index: int) -> int | None:
        """Returns the term of the entry on this node's disk: 0 if it was compacted, or None if it is missing."""
        if self.core is None:
            return self._terms_on_disk.get(index)
        log = self.core.engine.log
        with log._env.begin() as txn:
            record = txn.get(log_records.key(index), db=log._entries_db)
            if record is not None:
                return log_records.term_of(index, record)
            state = txn.get(log_records.STATE_KEY, db=log._state_db)
            return 0 if state is not None and index <= log_records.LogState.unpack(state).base_index else None

    def _read_terms(self, log: RaftLog) -> dict[int, int]:
        """Returns `term_on_disk` for the last entries, by index."""
        with log._env.begin() as txn:
            cursor = txn.cursor(log._entries_db)
            found, at_entry = {}, cursor.last()
            while at_entry and len(found) < REMEMBERED_TERMS:
                index = log_records.index_of(cursor.key())
                found[index] = log_records.term_of(index, cursor.value())
                at_entry = cursor.prev()
            state = txn.get(log_records.STATE_KEY, db=log._state_db)
        base = log_records.LogState.unpack(state).base_index if state is not None else 0
        return found | dict.fromkeys(range(max(1, base - REMEMBERED_TERMS), base + 1), 0)

    # --- process lifecycle ------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Starts the node from its disk. The node stays down if it finds an injected corruption."""
        assert self.core is None
        self.lives += 1
        self._timeline.note("starts", self.number)
        self._create_process_parts()
        try:
            engine = SimEngine(
                replace(self._config, upgrade_hold=self.release.pins_level),
                self._environment(),
                self.disk,
                self.cpu,
                self._witness,
            )
        except StoreCorrupt as error:
            if not self.was_corrupted:
                raise Violation(f"node {self.number} finds its files corrupt: {error}") from error
            self.is_corrupt = True
            self._core.is_dead = True
            self._peers.stop()
            self._timeline.note("finds its files corrupt", self.number)
            return
        # Startup has verified the whole log, so any corrupted bytes are no longer in use.
        self.was_corrupted = False
        self.disk.is_tight = (self.number + self.lives) % 2 == 0
        self._core.open(engine)
        self.core = self._core
        self._witness.node_started(self.number, term=engine.log.term, applied_index=engine.machine.applied_index)
        gate = self._gate = CoreGate(self.core)
        self._jobs, self._executions = JobService(gate, self.core.wall_ms), ExecutionService(gate)
        self._queues = QueueService(gate, self.core.wall_ms)
        self._explain = ExplainService(gate, self.core.wall_ms)
        self._limits, self._calendars = LimitService(gate), CalendarService(gate)
        self._guard = Guard(gate, self.core.wall_ms, {}, enforces=False)
        self._access = AccessService(gate, self._guard, sign_in_of(self._config.auth))
        self._bulk = BulkService(gate, self.core.wall_ms)
        self._keys = DedupService(gate, self.core.wall_ms)
        self._change_key = partial(change_key, self._keys)
        self._backfills = BackfillService(gate, self.core.wall_ms)
        self._apply = ApplyService(gate, self.core.wall_ms)
        self._workflows = WorkflowService(gate, self.core.wall_ms)
        self._children = ChildService(gate, self.core.wall_ms)
        self._workers = WorkerService(self.core, self.core.hub, worker_settings(self._config))
        self._peers.start()
        self.wake(0)

    def _create_process_parts(self) -> None:
        """Creates the event loop, transport, core and background workers that a new engine needs."""
        self.loop = SimLoop(self._timeline)
        self._peers = SimPeers(
            self.number,
            self._others,
            self._network,
            deliver=lambda call: core.post(call),
            accept=self._accept_peer,
        )
        self._peers.on_sent = self._witness.sent
        self._peers.on_taken = self._taken
        core = self._core = SimCore(self._config, self._peers, self.loop, self, self.wake)
        self.log_work = SimBackground(self._timeline, self._rng, self.disk, partial(core.post, _nothing))
        self._snapshot_work = SimBackground(self._timeline, self._rng, self.disk, partial(core.post, _nothing))
        self._streams: dict[Connection, Any] = {}
        self._calls: dict[object, Callable[[CallResult], None]] = {}
        self.fatal = None

    def _environment(self) -> EngineEnvironment:
        return EngineEnvironment(
            clock=self.clock,
            rng=random.Random(self._rng.random()),
            transport=self._peers,
            log_background=self.log_work,
            snapshot_background=self._snapshot_work,
            listener=self._core,
            release=self.release,
            find_room=self.disk.find_room,
            # Small chunks let the state change, and faults strike, amid a transfer.
            snapshot_chunk_bytes=32 << 10,
        )

    def crash(self, *, loses_power: bool = False) -> None:
        """Kills the process. A power loss also discards the data that was not synced."""
        core = self.live
        self._timeline.note("loses power" if loses_power else "crashes", self.number)
        if not loses_power and self._rng.random() < 0.5:
            self.log_work.finish_one()
        self._end(commit=False, loses_power=loses_power, core=core)

    def stop(self) -> None:
        """Stops the process gracefully, as on SIGTERM, after committing the state."""
        self._timeline.note("stops", self.number)
        # A full disk cannot take the commit. Nothing is lost, because the log has the entries.
        self._end(commit=not self.disk.is_full, loses_power=False, core=self.live)

    def _end(self, *, commit: bool, loses_power: bool, core: SimCore) -> None:
        engine = core.engine
        core.is_dead, self._had_joined = True, self.has_durably_joined
        self.core = None
        self.is_paused = False
        self.clock.thaw()
        self._next_round_us = None
        self._peers.stop()
        for connection in list(self._streams):
            connection.shut(self.number)
        self._streams.clear()
        calls, self._calls = self._calls, {}
        for lost in calls.values():
            lost(CallResult())
        self.loop.kill()
        self._terms_on_disk = self._read_terms(engine.log)
        durable_index = self.disk.sure_index if loses_power else self.disk.newest_index
        durable_term = engine.log.durable_term
        engine.close(commit=commit)
        self._witness.node_stopped(self.number, durable_term=durable_term, durable_index=durable_index)
        if loses_power and self.disk.lose_power(self._rng):
            self._timeline.note("newest commit undone", self.number)
        self.on_stopped()

    def empty(self) -> None:
        """The disk is replaced by an empty one."""
        assert self.core is None
        self._timeline.note("gets an empty disk", self.number)
        self.disk.empty()
        self.lost_terms |= self._terms_on_disk.items()
        self._terms_on_disk = {}
        self.was_corrupted = self.is_corrupt = self._had_joined = False
        self._witness.emptied(self.number)

    def pause(self) -> None:
        """Pauses the process, as SIGSTOP does. Incoming messages wait, and a long pause breaks the connections."""
        self._timeline.note("pauses", self.number)
        self.is_paused = True
        self.loop.pause()
        self.log_work.pause()
        self._snapshot_work.pause()
        life = self.lives
        for connection in self._network.connections_of(self.number):

            def give_up(connection: Connection = connection) -> None:
                if self.is_paused and self.lives == life:
                    connection.break_off()

            self._timeline.after(self._rng.randint(10 * SECOND_US, 15 * SECOND_US), give_up)

    def resume(self) -> None:
        self._timeline.note("resumes", self.number)
        self.is_paused, self.resumed_us = False, self._timeline.now_us
        self.clock.thaw()
        self.loop.resume()
        self.log_work.resume()
        self._snapshot_work.resume()
        self._next_round_us = None
        self.wake(0)

    # --- steps ------------------------------------------------------------------------------------------------------

    def wake(self, in_us: int) -> None:
        """Schedules an iteration within `in_us`, or at the end of the current iteration if that is later."""
        if self.is_paused:
            return
        at_us = max(self._timeline.now_us + in_us, self._busy_until_us)
        if self._next_round_us is not None and self._next_round_us <= at_us:
            return
        self._next_round_us = at_us
        self._timeline.after(at_us - self._timeline.now_us, partial(self._iterate, at_us, self.lives))

    def _iterate(self, at_us: int, life: int) -> None:
        if self._next_round_us != at_us or self.lives != life or self.core is None or self.is_paused:
            return
        self._next_round_us = None
        core, before_us = self.core, self.cpu.spent_us
        before_index = core.engine.machine.applied_index
        try:
            wait_s = core.iterate()
        except Violation:
            raise
        except Exception as error:  # noqa: BLE001  checked by `_stop_on_error`
            self._stop_on_error(error, core)
            return
        if self.loop.errors:
            raise Violation(f"node {self.number}'s event loop: {self.loop.errors[0]}")
        if core.engine.has_diverged:
            self._find_divergence(core)
            return
        self._witness.stepped(self, core.engine)
        if spent_us := self.cpu.spent_us - before_us:
            self._timeline.after(spent_us, core.flush)
        else:
            core.flush()
        self._busy_until_us = self._timeline.now_us + spent_us + self._rng.randint(*self._round_us)
        if before_index < core.engine.machine.applied_index <= self.backlog_index:
            self.replay_us += self._busy_until_us - self._timeline.now_us
        # The iteration may have woken its own core, before its duration was known.
        is_woken, self._next_round_us = self._next_round_us is not None, None
        self.wake(0 if is_woken else spent_us + int(wait_s * SECOND_US))

    def _stop_on_error(self, error: Exception, core: SimCore) -> None:
        """Ends the process after a fatal error. Raises Violation unless an injected fault explains the error."""
        self._timeline.note("stops on an error", self.number, type(error).__name__)
        is_disk = isinstance(error, lmdb.Error | OSError) and self.disk.has_failed
        is_corruption = isinstance(error, StoreCorrupt | lmdb.Error) and self.was_corrupted
        if not is_disk and not is_corruption:
            raise Violation(f"node {self.number} stopped: {type(error).__name__}: {error}") from error
        self.fatal = error
        self._end(commit=False, loses_power=False, core=core)

    def _find_divergence(self, core: SimCore) -> None:
        """Stops a node that found its state wrong, so that its disk is replaced.

        Only injected corruption may cause this.
        """
        self._timeline.note("finds its state wrong", self.number)
        if not self.was_corrupted:
            raise Violation(f"node {self.number} finds its state wrong")
        self.is_corrupt = True
        self._end(commit=False, loses_power=False, core=core)

    # --- LoopCallbacks ----------------------------------------------------------------------------------------------

    def health_changed(self) -> None:
        """Does nothing, since the simulation polls the health."""

    def core_stopped(self, error: BaseException | None) -> None:
        """Does nothing, since `_stop_on_error` handles fatal errors."""

    # --- incoming connections and calls -----------------------------------------------------------------------------

    def _accept_peer(self, to: int, connection: Connection) -> bool:
        other = self._find(to)
        if not other.is_responsive or not other._peers.release.is_compatible_with(self._peers.release):
            return False
        if not other._peers.welcomes(self.number, self._peers.own_index):
            self._peers.refused(to, other._peers.index)
            return False
        other._peers.take_connection(connection, self._peers.own_index, self._peers.release)
        self._witness.reconnected(self.number, to)
        return True

    def _taken(self, source: int, to: int, message: peer_pb2.PeerMessage, take: Callable[[], None]) -> None:
        """Shows an incoming Raft message to the checks, which deliver it by calling `take`."""
        self._witness.taken(source, to, message)
        take_watched(self.live.engine.replica, source, message, take)

    def take_stream(self, connection: Connection, token: str) -> None:
        """Accepts a worker's stream."""
        context = StreamContext(self.loop, connection, self.number, token)
        task = self.loop.create_task(self._serve_stream(context, connection))
        self._streams[connection] = task

        def message(data: bytes) -> None:
            context.put(END_OF_STREAM if data is None else worker_pb2.WorkerMessage.FromString(data))

        def lost() -> None:
            self._streams.pop(connection, None)
            task.cancel()

        connection.listen(self.number, message, lost)

    async def _serve_stream(self, context: StreamContext, connection: Connection) -> None:
        try:
            await self._workers.Connect(None, await context.admitted(self._guard))
        except (RaftschedError, TimeoutError) as error:
            self._timeline.note("refuses a stream", self.number, f"{connection.parties} {error}", show=False)
        finally:
            self._streams.pop(connection, None)
            connection.end(self.number)

    def serve(self, method: str, request: Message, deadline_s: float, respond: Callable[[CallResult], None]) -> None:
        """Serves a unary call. `respond` is called once, with an empty result if the node dies during the call."""
        calls: dict[str, Callable[..., Awaitable[Any]]] = {
            "create": self._create,
            "batch": self._jobs.BatchCreateJobs,
            "workflow": self._workflows.CreateWorkflow,
            "Apply": self._apply.Apply,
            "SyncSchedules": self._apply.SyncSchedules,
            "ReportSchedules": self._apply.ReportSchedules,
            **({method: getattr(self._workflows, method)} if method.endswith("Workflow") else {}),
            "ChangeSchedules": self._jobs.ChangeSchedules,
            "ListSchedules": self._jobs.ListSchedules,
            "RefreshSchedules": self._jobs.RefreshSchedules,
            "update": self._jobs.UpdateJob,
            "reschedule": self._jobs.RescheduleJob,
            "delete": self._jobs.DeleteJob,
            **({method: getattr(self._queues, method)} if method.endswith("Queue") else {}),
            **({method: getattr(self._children, method)} if hasattr(self._children, method) else {}),
            "Explain": self._explain.Explain,
            "put_limit": self._limits.PutLimit,
            "delete_limit": self._limits.DeleteLimit,
            "close_circuits": self._limits.CloseCircuits,
            "backfill": self._backfills.CreateBackfill,
            "cancel_backfill": self._backfills.CancelBackfill,
            "cancel": self._jobs.CancelJob,
            "CancelJobsByKey": self._jobs.CancelJobsByKey,
            "pause": self._jobs.PauseJob,
            "resume": self._jobs.ResumeJob,
            "trigger": self._jobs.TriggerJob,
            "cancel_execution": self._executions.CancelExecution,
            "retry_execution": self._executions.RetryExecution,
            "get": self._jobs.GetJob,
            "executions": self._executions.ListExecutions,
            "dead_letters": self._executions.ListDeadLetters,
            "replay": self._executions.ReplayDeadLetters,
            "result": self._executions.GetResult,
            **({method: getattr(self._bulk, method)} if method.endswith("BulkAction") else {}),
            **({method: getattr(self._access, method)} if method.endswith(("Grant", "AccessMode")) else {}),
            **dict.fromkeys(("claim", "complete"), self._change_key),
            "write_keys": self._keys.WriteKeys,
            "get_keys": self._keys.GetKeys,
            "put_calendar": self._calendars.PutCalendar,
            "delete_calendar": self._calendars.DeleteCalendar,
        }
        context = CallContext(self.loop, deadline_s)
        key = object()
        self._calls[key] = respond

        async def run() -> None:
            try:
                check_on_arrival(request)
                found = CallResult(response=await self._intercept(calls[method], request, context))
            except RaftschedError as error:
                found = CallResult(error=error)
            if self._calls.pop(key, None) is not None:
                respond(found)

        self.loop.create_task(run())

    def _intercept(self, call: Callable[..., Awaitable[Any]], request: Message, context: Any) -> Awaitable[Any]:
        """Adds what `CallInterceptor` does to replicated state."""
        service, *_ = request.DESCRIPTOR.file.services_by_name.values()
        method = f"/{service.full_name}/{request.DESCRIPTOR.name.removesuffix('Request')}"
        return answer_once(self._gate, method, call, request, context) if may_undo(method) else call(request, context)

    async def _create(self, request: job_pb2.CreateJobRequest, context: CallContext) -> job_pb2.CreateJobResponse:
        if goes_in_bulk(request):
            return await create_in_bulk(self._jobs, request, context)
        return await self._jobs.CreateJob(request, context)  # type: ignore[arg-type]


def _nothing() -> None:
    """Does nothing. Posting it wakes the core."""
