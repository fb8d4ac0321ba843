"""Builds one simulated cluster with its clients, workers and faults from a seed, runs it, and checks the outcome."""

import gc
import logging
import math
import random
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from functools import cache, partial
from pathlib import Path
from unittest import mock

from raftsched.dispatch import tick_loop
from raftsched.model import levels
from raftsched.model.retention import RetentionSettings, SizeBudget
from raftsched.v1.cluster_pb2 import NODE_HEALTH_SERVING as SERVING
from tests.released.releases import PREVIOUS, Released
from tests.sim.actors import deployments
from tests.sim.actors.access_admin import AccessAdmin
from tests.sim.actors.alert_rules import AlertRules
from tests.sim.actors.blocks import in_blocks
from tests.sim.actors.client import REQUEST_ID_AGE_MS, SimClient
from tests.sim.actors.job_keys import KeyClient, KeyWorker
from tests.sim.actors.named_schedules import ScheduleClient
from tests.sim.actors.namespace_admin import NamespaceAdmin
from tests.sim.actors.on_call import OnCall
from tests.sim.actors.readers import Readers
from tests.sim.actors.service_worker import FIRST_WORKER, ServiceWorker
from tests.sim.actors.specs import CHANGES_MS
from tests.sim.actors.trees import TreeClient, TreeWorker, slow_trees
from tests.sim.actors.worker import SimWorker
from tests.sim.checks.bulk_watch import small_steps
from tests.sim.checks.cleanup_watch import CleanupWatch
from tests.sim.checks.final_checks import StateView, check_final_state, is_drained
from tests.sim.checks.job_key_watch import JobKeyWatch
from tests.sim.checks.ledger import Ledger
from tests.sim.checks.schedule_watch import ScheduleWatch
from tests.sim.checks.searches import check_searches
from tests.sim.checks.tree_watch import TreeWatch
from tests.sim.checks.witness import Witness
from tests.sim.faults.backlogs import small_backlogs, small_sweeps
from tests.sim.faults.corrections import AHEAD_MS, Corrections
from tests.sim.faults.outages import Outages
from tests.sim.faults.plan import GROUPS, FaultPlan, Faults
from tests.sim.faults.streaks import short_streaks
from tests.sim.faults.tiny_head_log import tiny_head_log
from tests.sim.faults.upgrades import Upgrades
from tests.sim.world.loop import SimLoop
from tests.sim.world.network import Network
from tests.sim.world.node import ROUND_US, SimNode
from tests.sim.world.timeline import SECOND_US, WALL_START_MS, Timeline, Violation
from tests.unit.state.support import remains

ROOT = Path(__file__).resolve().parents[2]
# Network addresses are numbers: nodes start at 1, workers at FIRST_WORKER, and clients here.
FIRST_CLIENT = 201
# The interval of the periodic check, which compares the logs and verifies one node's indexes.
CHECK_EVERY_US = 10 * SECOND_US
SEARCH_EVERY_CHECKS = 4
# After this time, a request that a client has abandoned has either been applied or never will be.
LATE_US = 6 * SECOND_US
# The time allowed after the last fault to elect a leader, and to drain all work. The backlog may have to run one
# execution at a time, each with several attempts.
RECOVER_US = 30 * SECOND_US
DRAIN_US = 600 * SECOND_US
# In a drained cluster, nothing may be overdue by more than this.
OVERDUE_MS = 2_000
# Data directories are created in this tmpfs if it exists, because fsync costs nothing there.
MEMORY = Path("/dev/shm")


@dataclass(frozen=True, slots=True)
class Settings:
    """The parameters of one simulation. `drawn` derives all of them from a seed, except the duration `fault_s`."""

    nodes: int = 3
    workers: int = 3
    clients: int = 2
    fault_s: float = 240.0
    plan: FaultPlan = field(default_factory=FaultPlan)
    log_keep_entries: int | None = 200
    session_ttl_ms: int = 6_000
    client_pause_s: tuple[float, float] = (0.1, 2.5)
    # The names of the SimClient methods that are chosen much more often than the others.
    favoured: tuple[str, ...] = ()
    bad_workers: int = 1
    # The range of durations of one round of a node's core. Slower rounds process larger batches.
    round_us: tuple[int, int] = ROUND_US
    # The factor on the costs of commands; see cpu.py.
    cpu_slowdown: int = 1
    # The chance that a starting worker sends bare messages instead of exchanges.
    bare_fraction: float = 0.3
    # The number of nodes that each worker connects to; 0 means all.
    worker_reach: int = 0
    retention: RetentionSettings = field(default_factory=RetentionSettings)
    # The true time at the start, which may be shortly before a DST change.
    wall_start_ms: int = WALL_START_MS
    # The time between a calendar change and the first tick that the change can affect.
    replace_margin_ms: int = 4_000
    # Whether backlog thresholds are scaled down, and clients create backlogs; see backlogs.py.
    has_bursts: bool = False
    # Whether executions with consecutive ids run and finish together; see blocks.py. Requires `has_bursts`.
    has_blocks: bool = False
    # The fraction of `fault_s` in which nodes run mixed releases. With 0, all nodes start on the current release.
    upgrade_share: float = 0.0
    upgrades_from: Released = PREVIOUS
    # How far all clocks are ahead for a while, before they are corrected.
    ahead_ms: int = 0
    # Whether all nodes stop for long times; see outages.py.
    has_outages: bool = False
    # Whether workers differ in their handlers, and a few executions kill them.
    has_services: bool = False
    pauses_queues: bool = False
    # Whether the clients are the Deployers of deployments.py.
    has_deployments: bool = False
    # Whether the clients and workers are those of trees.py.
    has_trees: bool = False
    # Whether the clients are those of job_keys.py. Requires `has_trees`.
    has_keys: bool = False
    # Whether the clients are those of named_schedules.py.
    has_schedules: bool = False
    # Whether sweeps run back to back, in steps so small that other commands interleave with them.
    sweeps_always: bool = False
    # The interval at which nodes compare their whole content; 0 means never.
    verify_every_ms: int = 0
    # Whether handlers also record their starts and put keys, and workers change their sessions' queues.
    has_rare_calls: bool = False
    # Whether a third of the jobs have the setting `fifo`.
    has_fifo: bool = False
    # Whether a few failures open a circuit, and clients close circuits; see streaks.py.
    has_short_streaks: bool = False
    # Whether even a few jobs have their heads written behind; see tiny_head_log.py.
    has_tiny_head_log: bool = False
    # Whether alert rules are put and deleted.
    has_alerts: bool = False
    # Whether jobs use two namespaces, and workers get tokens for one of them. This implies at least two workers.
    has_namespaces: bool = False
    # Whether those workers name their namespace instead.
    names_namespaces: bool = False
    # Whether a worker that gets such a token only reconnects, and keeps its session, instead of restarting.
    keeps_sessions: bool = False
    # The range of seconds between two linearizable reads on each node. With None, only clients read.
    read_pause_s: tuple[float, float] | None = None

    @classmethod
    def drawn(cls, seed: int, *, fault_s: float, mixed: bool = False, corrected: bool = False) -> "Settings":
        """Derives settings from a seed.

        Each seed enables only some fault groups, so groups occur alone and combined.
        """
        rng = random.Random(f"settings {seed}")
        groups = [group for group in GROUPS if rng.random() < 0.55] or ["crashes"]
        if corrected:
            groups = [group for group in groups if group != "clocks"]
        has_blocks = seed % 7 == 6
        return cls(
            nodes=rng.choice((3, 3, 3, 5)),
            workers=rng.randint(1, 4),
            clients=rng.randint(1, 3),
            fault_s=fault_s,
            plan=FaultPlan(tuple(groups), rng.choice(((0.5, 8.0), (3.0, 20.0), (0.1, 2.0))), in_bursts=seed % 3 == 1),
            log_keep_entries=rng.choice((16, 60, 300, None)),
            session_ttl_ms=rng.choice((2_000, 5_000, 10_000)),
            client_pause_s=rng.choice(((0.1, 2.5), (0.1, 1.0), (1.0, 6.0), (1.0, 6.0))),
            bad_workers=rng.randint(0, 2),
            round_us=rng.choice((ROUND_US, (300, 3_000), (1_000, 8_000), (1_000, 8_000))),
            worker_reach=rng.choice((0, 0, 1, 2)),
            retention=RetentionSettings(age_ms=0, request_id_age_ms=0)
            if corrected
            else _with_dead_letter_age(_with_budget(_drawn_retention(rng), seed), seed),
            wall_start_ms=rng.choice((WALL_START_MS, *CHANGES_MS)),
            replace_margin_ms=rng.choice((4_000, 4_000, tick_loop.REPLACE_MARGIN_MS)),
            has_bursts=rng.random() < 0.25 or has_blocks,
            has_blocks=has_blocks,
            upgrade_share=rng.uniform(0.1, 0.8) if mixed else 0.0,
            ahead_ms=rng.choice(AHEAD_MS) if corrected else 0,
            pauses_queues=seed % 3 == 0,
            has_alerts=seed % 4 == 1,
            has_rare_calls=seed % 4 == 3,
            has_fifo=seed % 4 == 1,
            has_short_streaks=seed % 3 == 2,
            has_tiny_head_log=seed % 5 in {1, 2, 3},
            has_services=seed % 5 == 0,
            has_deployments=seed % 20 == 19 and not corrected,
            sweeps_always=rng.random() < 0.4,
            verify_every_ms=rng.choice((0, 0, 25_000)),
            read_pause_s=(0.0, 6.0),
            has_namespaces=rng.random() < 0.4 and seed % 20 != 19 and not corrected,
            names_namespaces=seed % 3 == 0,
            favoured=("_create_due",) if rng.random() < 0.3 and seed % 20 != 19 else (),
        )


def _with_budget(retention: RetentionSettings, seed: int) -> RetentionSettings:
    """Gives every fourth seed a size budget, which the state exceeds always or from some time on."""
    budget = SizeBudget(1 if seed % 8 == 2 else 300_000)
    return replace(retention, max_size=budget, min_age_ms=3_000) if seed % 4 == 2 else retention


def _with_dead_letter_age(retention: RetentionSettings, seed: int) -> RetentionSettings:
    """Gives every third seed an age limit for dead letters, so that discards race with replays and deletions."""
    return replace(retention, dead_letter_max_age_ms=8_000 if seed % 2 else 2_000) if seed % 3 == 2 else retention


def _drawn_retention(rng: random.Random) -> RetentionSettings:
    """Returns random retention settings, often so short that most rows are removed before the simulation ends."""
    if rng.random() < 0.35:
        return RetentionSettings()
    age_ms = rng.choice((0, 3_000, 10_000, 40_000))
    executions = rng.choice((0, 0, 1, 5)) if age_ms else rng.choice((1, 2, 5))
    return RetentionSettings(
        age_ms=age_ms, executions=executions, request_id_age_ms=REQUEST_ID_AGE_MS, audit_age_ms=REQUEST_ID_AGE_MS
    )


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a simulation that passed all checks."""

    seed: int
    digest: str
    simulated_s: float
    events: int
    summary: str


class Simulation:
    """One simulated cluster, which can be run once. `run` raises Violation."""

    def __init__(self, seed: int, directory: Path, settings: Settings) -> None:
        self.seed = seed
        self.settings = settings
        self.timeline = Timeline(settings.wall_start_ms)
        self.witness = Witness(self.timeline)
        self.witness.archive.settings = settings.retention
        self.ledger = Ledger(archive=self.witness.archive, history=self.witness.history, leases=self.witness.leases)
        self.network = Network(self.timeline, self._rng("network"))
        node_settings = {
            "log_keep_entries": settings.log_keep_entries,
            "session_ttl_ms": settings.session_ttl_ms,
            "retention": settings.retention,
            "verify_every_ms": settings.verify_every_ms,
        }
        self.nodes = [
            SimNode(
                number,
                directory / f"n{number}",
                members=settings.nodes,
                timeline=self.timeline,
                network=self.network,
                witness=self.witness,
                rng=self._rng(f"node {number}"),
                settings=node_settings,
                round_us=settings.round_us,
                cpu_slowdown=settings.cpu_slowdown,
                find=lambda number: self.nodes[number - 1],
            )
            for number in range(1, settings.nodes + 1)
        ]
        self.witness.nodes = self.nodes
        worker_type = ServiceWorker if settings.has_services else SimWorker
        client_type = deployments.Deployer if settings.has_deployments else SimClient
        self._trees, self._cleanups = TreeWatch(self.ledger), CleanupWatch(self.ledger)
        if settings.has_trees:
            worker_type = partial(TreeWorker, watch=self._trees, cleanups=self._cleanups)
            client_type = partial(TreeClient, watch=self._trees)
            self.witness.on_execution_changed = self._cleanups.execution_changed
            self.witness.on_new_entry = self._trees.entry_applied
        self._job_keys = JobKeyWatch(self.ledger, self._cleanups)
        if settings.has_keys:
            worker_type = partial(KeyWorker, watch=self._trees, cleanups=self._cleanups, key_watch=self._job_keys)
            client_type = partial(KeyClient, watch=self._trees, key_watch=self._job_keys)
            self.witness.on_execution_changed = self._job_keys.execution_changed
        self._schedules = ScheduleWatch(self.ledger)
        if settings.has_schedules:
            client_type = partial(ScheduleClient, watch=self._schedules)
            self.witness.on_execution_changed = self._schedules.execution_changed
        self.workers = [
            worker_type(
                FIRST_WORKER + at,
                nodes=self._reached_by(at),
                timeline=self.timeline,
                network=self.network,
                rng=self._rng(f"worker {at}"),
                bare_fraction=settings.bare_fraction,
                ledger=self.ledger,
                cluster_ms=lambda: self.witness.cluster_ms,
            )
            for at in range(max(settings.workers, 2 * settings.has_namespaces))
        ]
        for worker in self.workers[: settings.bad_workers]:
            worker.misbehaves = True
        for worker in self.workers:
            worker.makes_rare_calls = settings.has_rare_calls
        self.loop = SimLoop(self.timeline)
        self.clients = [
            client_type(
                FIRST_CLIENT + at,
                nodes=self.nodes,
                timeline=self.timeline,
                network=self.network,
                loop=self.loop,
                rng=self._rng(f"client {at}"),
                ledger=self.ledger,
                cluster_ms=lambda: self.witness.cluster_ms,
            )
            for at in range(settings.clients)
        ]
        for client in self.clients:
            client.pause_s, client.favoured = settings.client_pause_s, settings.favoured
            client.favoured += ("_create_block",) if settings.has_blocks else ()
            client.has_bursts, client.has_namespaces = settings.has_bursts, settings.has_namespaces
            client.has_fifo, client.has_short_streaks = settings.has_fifo, settings.has_short_streaks
        self.faults = Faults(
            settings.plan,
            timeline=self.timeline,
            network=self.network,
            rng=self._rng("faults"),
            nodes=self.nodes,
            workers=self.workers,
            clients=[client.number for client in self.clients],
        )
        old, ready_s = settings.upgrades_from, settings.upgrade_share * settings.fault_s
        self._upgrades = (
            Upgrades(self.nodes, self.timeline, self.witness, self._rng("upgrades"), old=old, ready_s=ready_s)
            if ready_s
            else None
        )
        self._corrections = (
            Corrections(self.nodes, self.timeline, self.witness, self.ledger, settings.ahead_ms)
            if settings.ahead_ms
            else None
        )
        self._outages = (
            Outages(self.nodes, self.timeline, self._rng("outages"), settings.fault_s) if settings.has_outages else None
        )
        self._access_admin = AccessAdmin(self.nodes, self.timeline, self._rng("keeper"))
        self._on_call = OnCall(self.nodes, self.timeline, self._rng("on call"))
        self._readers = Readers(self.nodes, self.timeline, self.witness, self._rng("readers"))
        self._alert_rules = AlertRules(self.nodes, self._rng("alerts"))
        self._check_rng = self._rng("looks")
        self._checks = self._checks_with_leader = 0

    def _rng(self, name: str) -> random.Random:
        """Returns a separate generator for each component, so that extra draws in one do not affect the others."""
        return random.Random(f"{self.seed} {name}")

    def _reached_by(self, worker: int) -> list[SimNode]:
        count = self.settings.worker_reach
        return self._rng(f"reach {worker}").sample(self.nodes, count) if count else self.nodes

    # --- the main loop ----------------------------------------------------------------------------------------------

    def run(self, is_enough: "Callable[[Simulation], object] | None" = None) -> Outcome:
        """`is_enough` ends the faults and the clients' calls before `fault_s`, as soon as it is true after an event."""
        # Garbage is collected explicitly between events, which is deterministic and cheaper than automatic collection.
        gc.disable()
        if self._corrections:
            self._corrections.plan(self._rng("corrections"), self.settings.fault_s)
        for part in (*self.nodes, *self.workers, *self.clients):
            part.start()
        self.until(10 * SECOND_US, lambda: self.leader() is not None, "a first leader")
        self.faults.start()
        if self.settings.read_pause_s:
            self._readers.start(self.settings.read_pause_s)
        if self.settings.pauses_queues:
            self._on_call.start()
            self._access_admin.start()
        if self.settings.has_namespaces:
            admin = NamespaceAdmin(
                self.nodes,
                self.timeline,
                self._rng("teams"),
                self.settings.keeps_sessions,
                self.settings.names_namespaces,
            )
            admin.start(self.workers, self.settings.fault_s / 2)
        if self._upgrades:
            self._upgrades.start()
        end_us = int(self.settings.fault_s * SECOND_US)
        done = (lambda: bool(is_enough(self))) if is_enough else None
        while self.timeline.now_us < end_us:
            if self.timeline.run_until(min(end_us, self.timeline.now_us + CHECK_EVERY_US), done):
                end_us = self.timeline.now_us
            self._check_periodically()
            if self.settings.has_alerts:
                self._alert_rules.change_some()
            self._checks += 1
            self._checks_with_leader += self.leader() is not None
        summary = self._finish()
        self._check_nothing_remains()
        self.close()
        return Outcome(
            seed=self.seed,
            digest=self.timeline.digest,
            simulated_s=self.timeline.now_s,
            events=self.timeline.events,
            summary=f"{summary}; {self.counts()}",
        )

    def close(self) -> None:
        """Stops all nodes, so that their files can be removed."""
        self.faults.pacing.is_over = True
        for node in self.nodes:
            node.on_stopped = lambda: None
            if node.is_up:
                node.stop()
        self.loop.kill()
        gc.enable()
        gc.collect()

    def counts(self) -> str:
        """Returns the statistics for the seed's summary line."""
        counts = self.witness.counts
        return (
            f"a leader at {self._checks_with_leader} of {self._checks} checks, "
            f"{len(self.ledger.jobs)} jobs, {counts.entries} entries, {counts.elections} elections, "
            f"{counts.snapshots} snapshots, removed {self.witness.archive.summary()}, "
            f"ticks replaced {self.witness.history.replaced}, early {self.witness.due_times.early}, "
            f"culprits {self.witness.worker_groups.culprits}, alerts {dict(self.witness.feed.raised)}, "
            f"ahead {counts.ahead}, confined {self.witness.worker_groups.confined}, reads {self._readers.completed}, "
            f"calls {self.ledger.calls}, faults {self.faults.begun}"
        )

    def leader(self) -> SimNode | None:
        """Returns the responsive leader with the highest term, or None."""
        leading = [node for node in self.nodes if node.is_responsive and node.leads]
        return max(leading, key=lambda node: node.replica.term, default=None)

    def await_recovery(self, within_us: int) -> None:
        """Waits until all nodes are ready. The time that a node is busy applying earlier entries does not count.

        An emptied node may have to apply the whole log, one entry in each iteration. How long that takes depends on the
        log's length and on the simulated machine, not on the product. Any time in which the node waits does count.
        """
        for node in self.nodes:
            node.backlog_index, node.replay_us = self.witness.applied_index, 0
        self.until(
            within_us,
            self.is_healthy,
            "all nodes ready under one leader",
            excused_us=lambda: max(node.replay_us for node in self.nodes),
        )

    def until(self, within_us: int, done: "object", what: str, excused_us: Callable[[], int] = lambda: 0) -> None:
        assert callable(done)
        limit_us = self.timeline.now_us + within_us
        while self.timeline.now_us < (end_us := limit_us + excused_us()):
            if done():
                return
            self.timeline.run_until(min(end_us, self.timeline.now_us + SECOND_US // 4))
            self._check_loops()
        if not done():
            raise Violation(f"no liveness: not within {within_us / SECOND_US:.0f} s: {what}; {self._positions()}")

    def _positions(self) -> str:
        return "; ".join(
            f"node {node.number} "
            + (
                f"term {node.replica.term} leader {node.replica.leader_id} log {node.replica.last_log_index} "
                f"commit {node.replica.commit_index} applied {node.live.engine.machine.applied_index}"
                if node.is_up
                else "down"
            )
            for node in self.nodes
        )

    def _check_loops(self) -> None:
        if self.loop.errors:
            raise Violation(f"a client: {self.loop.errors[0]}")

    def _check_periodically(self) -> None:
        """Runs the checks that are too expensive for every step."""
        gc.collect(1)
        self._check_loops()
        up = [node for node in self.nodes if node.is_up and not node.was_corrupted]
        self.witness.check_logs(node.replica for node in up)
        if up:
            engine = self._check_rng.choice(up).live.engine
            StateView(engine.machine, engine.store, self.witness.history).check_indexes()
            if self._checks % SEARCH_EVERY_CHECKS == 1:
                check_searches(engine.machine.view(), self._rng(f"search {self._checks}"))
            self._on_call.check(engine.machine)

    # --- the end ----------------------------------------------------------------------------------------------------

    def _finish(self) -> str:
        """Ends the faults, waits until all calls and work have drained, and runs the final checks.

        Returns a summary.
        """
        timeline = self.timeline
        timeline.note("faults are over", 0)
        self._on_call.is_open = self._access_admin.is_open = self._readers.is_open = False
        for client in self.clients:
            client.is_open = False
        if self._upgrades:
            self._upgrades.finish()
        self.faults.stop()
        self.await_recovery(RECOVER_US)
        self.until(RECOVER_US, lambda: all(client.has_ended for client in self.clients), "all calls have returned")
        timeline.run_until(timeline.now_us + LATE_US)
        self.until(DRAIN_US, self.witness.bulk.is_idle, "all bulk actions have ended")
        until_ms = self.witness.cluster_ms
        self.until(DRAIN_US, lambda: self._is_drained(until_ms), "all that was due is done")
        self.until(RECOVER_US, lambda: self._alert_rules.are_met(until_ms), "the open alerts match the breaches")
        self.until(RECOVER_US, self._is_converged, "all nodes have applied the same")
        self._check_periodically()
        machines = [node.live.engine.machine for node in self.nodes]
        if len({machine.digest for machine in machines}) != 1:
            raise Violation("the nodes' states differ at the same index")
        for node in self.nodes:
            StateView(node.live.engine.machine, node.live.engine.store, self.witness.history).check_indexes()
        engine = self.nodes[0].live.engine
        if engine.machine.level != levels.HIGHEST:
            raise Violation(f"the level stays at {engine.machine.level}")
        if self._upgrades:
            self._upgrades.compare_with_previous_release()
        timeline.note("ends", 0, engine.machine.digest.hex())
        if self._corrections:
            return self._corrections.check(StateView(engine.machine, engine.store))
        if self._outages:
            return self._outages.check(StateView(engine.machine, engine.store))
        if self.settings.has_keys:
            self._job_keys.check_finally()
        if self.settings.has_trees:
            self._cleanups.check_finally()
            return self._trees.check_finally(StateView(engine.machine, engine.store))
        if self.settings.has_schedules:
            return self._schedules.check_finally(StateView(engine.machine, engine.store), until_ms)
        if self.settings.has_deployments:
            return deployments.check_deployments(self.ledger, StateView(engine.machine, engine.store), until_ms)
        return check_final_state(self.ledger, engine.machine, engine.store, until_ms=until_ms).summary()

    def _check_nothing_remains(self) -> None:
        """Empties one node's state machine. Its entries bypass Raft, so the witness must ignore them."""
        rng = self._rng("ending")
        with mock.patch.multiple(self.witness, applied=lambda *_: None, applied_index=math.inf):
            left = remains.check(rng.choice(self.nodes).live.engine.machine, deletes=rng.random() < 0.5)
        if left:
            raise Violation(f"after everything has ended and expired, larger than in a new cluster: {left}")

    def is_healthy(self) -> bool:
        leader = self.leader()
        return (
            leader is not None
            and len(leader.replica.membership.voters) == len(self.nodes)
            and all(
                node.has_durably_joined and node.replica.leader_id == leader.number and node.live.health == SERVING
                for node in self.nodes
            )
        )

    def _is_drained(self, until_ms: int) -> bool:
        leader = self.leader()
        if leader is None:
            return False
        engine = leader.live.engine
        return is_drained(engine.machine, engine.store, until_ms=until_ms, slack_ms=OVERDUE_MS)

    def _is_converged(self) -> bool:
        if not all(node.is_up for node in self.nodes):
            return False
        return len({node.live.engine.machine.applied_index for node in self.nodes}) == 1


# --- running seeds --------------------------------------------------------------------------------------------------


def has_counted(*calls: str) -> Callable[[Simulation], bool]:
    """Returns a condition for `is_enough`: that the ledger has counted each of these calls."""
    wanted = set(calls)
    return lambda simulation: wanted <= simulation.ledger.calls.keys()


def simulate(
    seed: int,
    *,
    fault_s: float = 240.0,
    settings: Settings | None = None,
    is_enough: Callable[[Simulation], object] | None = None,
) -> Outcome:
    """Runs one seed in a temporary directory. A Violation includes the trace and the command that reproduces it."""
    directory = Path(tempfile.mkdtemp(prefix="raftsched-sim-", dir=MEMORY if MEMORY.is_dir() else None))
    simulation = Simulation(seed, directory, settings or Settings.drawn(seed, fault_s=fault_s))
    try:
        margin_ms = simulation.settings.replace_margin_ms
        backlogs = small_backlogs() if simulation.settings.has_bursts else nullcontext()
        has_slow_trees = simulation.settings.has_trees and seed % 2 and not simulation.settings.upgrade_share
        sweeps = small_sweeps() if simulation.settings.sweeps_always else nullcontext()
        with (
            quiet_logs(),
            small_steps(),
            backlogs,
            in_blocks() if simulation.settings.has_blocks else nullcontext(),
            sweeps,
            short_streaks() if simulation.settings.has_short_streaks else nullcontext(),
            tiny_head_log() if simulation.settings.has_tiny_head_log else nullcontext(),
            slow_trees() if has_slow_trees else nullcontext(),
            mock.patch.object(tick_loop, "REPLACE_MARGIN_MS", margin_ms),
        ):
            return simulation.run(is_enough)
    except Violation as error:
        at = simulation.timeline.now_s
        again = f"python -m tests.sim --seed {seed} --minutes {simulation.settings.fault_s / 60:g}"
        again += " --mixed" if simulation.settings.upgrade_share else ""
        again += " --outages" if simulation.settings.has_outages else ""
        again += " --keys" if simulation.settings.has_keys else " --trees" if simulation.settings.has_trees else ""
        again += " --schedules" if simulation.settings.has_schedules else ""
        again += " --corrected" if simulation.settings.ahead_ms else ""
        raise Violation(
            f"seed {seed}, commit {commit()}, {at:.3f} s: {error}\n{simulation.timeline.shown()}\n"
            f"settings: {simulation.settings}\nagain: {again}"
        ) from error
    finally:
        try:
            with quiet_logs():
                simulation.close()
        finally:
            shutil.rmtree(directory, ignore_errors=True)


@cache
def commit() -> str:
    """Returns the abbreviated commit of this working copy."""
    if shutil.which("git") is None:
        return "unknown"
    found = subprocess.run(
        ["git", "-C", str(ROOT), "describe", "--always", "--dirty"], capture_output=True, text=True, check=False
    )
    return found.stdout.strip() or "unknown"


@contextmanager
def quiet_logs() -> Iterator[None]:
    """Silences the nodes' logs, which would report every injected fault."""
    logger = logging.getLogger("raftsched")
    before = logger.disabled, logger.level
    logger.setLevel(logging.CRITICAL + 1)
    try:
        yield
    finally:
        logger.disabled, level = before[0], before[1]
        logger.setLevel(level)
