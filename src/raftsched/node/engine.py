"""One node without its threads, clocks and network: replica, state machine and pumps, driven step by step.

Everything outside is injected, so that a simulator can run a whole cluster of engines in one process under one seed.
"""

import logging
from collections.abc import Callable
from dataclasses import replace

from raftsched.dispatch.bulk_loop import BulkLoop
from raftsched.dispatch.cluster_view import ClusterView
from raftsched.dispatch.fire_loop import FireLoop
from raftsched.dispatch.head_start import HeadStart
from raftsched.dispatch.leader_duties import LeaderDuties
from raftsched.dispatch.lease_loop import LeaseLoop
from raftsched.dispatch.pending import OnResult, PendingTable
from raftsched.internal.v1 import command_pb2, report_pb2
from raftsched.model.errors import NodeDiverged, NodeDraining, NoQuorum
from raftsched.model.levels import LEVEL_2
from raftsched.node import damage_note
from raftsched.node.alerts.alert_loop import AlertLoop
from raftsched.node.chores import Chores
from raftsched.node.clock_keeper import ClockKeeper
from raftsched.node.cluster_clock import ClusterClock
from raftsched.node.config import NodeConfig
from raftsched.node.disk_relief import DiskRelief
from raftsched.node.disk_watch import DiskWatch
from raftsched.node.divergence import DivergenceWatch
from raftsched.node.live_peers import LivePeers
from raftsched.node.outside import Outside
from raftsched.node.peer_notes import PeerNotes
from raftsched.node.readiness import Readiness
from raftsched.node.reports import ReportSchedule
from raftsched.node.status_warnings import warnings_of
from raftsched.node.timings_loop import TimingsLoop
from raftsched.node.upgrade import Upgrade
from raftsched.node.verification import Verifications
from raftsched.node.verify_timer import VerifyTimer
from raftsched.raft.config import RaftConfig
from raftsched.raft.log import RaftLog
from raftsched.raft.membership import Membership
from raftsched.raft.replica import Replica
from raftsched.state.machine import Machine
from raftsched.state.results import Effects, Leased, Rejected, Result, SessionOpened
from raftsched.store.environment import Store
from raftsched.v1 import cluster_pb2
from raftsched.v1.access_pb2 import ACCESS_MODE_ENFORCE
from raftsched.version import VERSION

logger = logging.getLogger(__name__)

# A step is due at least this often; everything an engine waits for wakes it before.
LONGEST_WAIT_S = 1.0
# This cap makes any credit fit in a report.
MAX_REPORTED_CREDIT = 1 << 40
# Longer than an election takes: after so long without a leader callers are better told than kept waiting.
LEADERLESS_PATIENCE_S = 4.0
# The size of a node's first request number. Even 2 ** 30 requests of each of two lives meet once in 2 ** 31 times.
REQUEST_BITS = 62
# The most operations in an entry: some 10 ms of applying.
ENTRY_MAX_OPS = 4_000


class Engine:
    """Made, called and closed on one thread. Opening raises StoreCorrupt; `step` raises fatal errors."""

    # A simulator replaces these parts with others that it can watch, or make fail.
    _store_type: Callable[..., Store] = Store
    _machine_type: Callable[..., Machine] = Machine
    _log_type: Callable[..., RaftLog] = RaftLog

    def __init__(self, config: NodeConfig, outside: Outside) -> None:
        self._config = config
        self.clock = ClusterClock(outside.clock, members=len(config.peers))
        self._transport = outside.transport
        self._listener = outside.listener
        self.credential_status = outside.credential_status
        self._draining = False
        self._closing = False
        self._diverged = False
        self._watch = DivergenceWatch(members=len(config.peers))
        self._watched_index = 0
        self._peers = LivePeers()
        self._notes = PeerNotes(config.node_id, config.http.url, self.clock.monotonic())
        # The result of this node's last verification.
        self._verified: report_pb2.Verified | None = None
        self._was_leader = False
        self._leader_seen: int | None = None
        self._leaderless_since_s = self.clock.monotonic()
        config.data_dir.mkdir(parents=True, exist_ok=True)
        damage_note.refuse_if_there(config.data_dir)
        self.store = self._store_type(config.data_dir / "state")
        self.machine = self._machine_type(self.store, node_id=config.node_id)
        self._log = self._log_type(config.data_dir / "log", background=outside.log_background)
        self.replica = Replica(
            RaftConfig(
                node_id=config.node_id,
                peers=config.peers,
                entry_max_ops=ENTRY_MAX_OPS,
                log_keep_entries=config.log_keep_entries,
                snapshot_dir=config.data_dir / "snapshots",
                new_cluster=config.new_cluster,
                bootstrap_wait_ms=config.bootstrap_wait_ms,
            ),
            log=self._log,
            machine=self.machine,
            transport=outside.transport,
            clock=self.clock,
            rng=outside.rng,
            on_effects=self._on_effects,
            background=outside.snapshot_background,
        )
        self.disk_watch = DiskWatch(
            node_id=config.node_id,
            store=self.store,
            reserve=config.disk_reserve_bytes,
            measure=outside.measure_disk,
            relief=DiskRelief(self.store, self.machine.commit),
            now_s=self.clock.monotonic(),
        )
        self._verifications = Verifications(
            node_id=config.node_id,
            members=lambda: self.replica.membership.voters,
            machine=self.machine,
            store=self.store,
            log=self._log,
            clock=self.clock,
            background=outside.verify_background,
            share=outside.verify_share,
        )
        self._verify_timer = VerifyTimer(
            every_ms=config.verify_every_ms,
            machine=self.machine,
            verifications=self._verifications,
            submit=self.submit,
            clock=self.clock,
        )
        self._follow_clock()
        # Request numbers start at random, whatever the clock says: entries of earlier processes may be applied again.
        first_request = 1 + outside.rng.getrandbits(REQUEST_BITS)
        self._pending = PendingTable(node_id=config.node_id, first_request=first_request, propose=self.replica.propose)
        self.lease_loop = LeaseLoop(machine=self.machine, submit=self.submit, clock=self.clock)
        self._head_start = HeadStart(self.machine, self.submit, self.clock, self.lease_loop)
        self._fire_loop = FireLoop(
            node_id=config.node_id,
            machine=self.machine,
            submit=self.submit,
            clock=self.clock,
            served_queues=self.machine.served_queues,
        )
        self._duties = LeaderDuties(
            node_id=config.node_id,
            machine=self.machine,
            submit=self.submit,
            clock=self.clock,
            session_grace_ms=config.session_ttl_ms,
            retention=config.retention,
        )
        self._bulk_loop = BulkLoop(self.machine, self.submit, self.clock, refusal_of_work=self.disk_watch.refusal)
        self._upgrade = Upgrade(
            replace(outside.release, holds=config.upgrade_hold),
            machine=self.machine,
            replica=self.replica,
            transport=outside.transport,
            alarm_after_s=config.upgrade_alarm_after_ms / 1000,
        )
        self._alerts = AlertLoop(
            config, self.machine, self.submit, self.clock, self.view, self.disk_watch.refusal, self.credential_status
        )
        self._timings = TimingsLoop(self.machine, self.submit, first_batch=first_request)
        self._clock_keeper = ClockKeeper(self.clock, self.machine, self.replica)
        self._reports = ReportSchedule(
            config.node_id, leader=lambda: self.replica.leader_id, send_alone=outside.transport.send_report
        )
        self._readiness = Readiness(self.replica, self._log, self.machine)
        self._chores = Chores(self._do_chores)
        self._membership: Membership | None = None
        self._follow_membership()
        self._transport.report_for = self._report_for
        self._transport.on_report = self._on_report

    def step(self) -> float:
        """Does all that is due now and applies at most one entry. Returns the seconds until the next step is due."""
        if not self._diverged:
            self._look_for_damage()
        if self._diverged:
            return LONGEST_WAIT_S
        proposals, applied_index = self._pending.proposals, self.machine.applied_index
        waits: list[float | None] = [self.replica.tick()]
        self._follow_membership()
        self._follow_snapshots()
        self._follow_leadership()
        now_s = self.clock.monotonic()
        if not self._draining:
            waits += self._fire_loop.step(), self.lease_loop.step()
        waits.append(self._chores.step(now_s, is_busy=applied_index < self.replica.last_log_index))
        alarm_s = self._pending.step(now_s)
        waits.append(None if alarm_s is None else max(0.0, alarm_s - now_s))
        # A command leaves with the replica's next tick, which must not wait for a timer.
        return 0.0 if self._pending.proposals > proposals else min(wait for wait in waits if wait is not None)

    def _do_chores(self, now_s: float) -> float:
        if self.disk_watch.step(self.replica.membership.voters, now_s):
            self._reports.report_at_once()
        self._reports.send_overdue(now_s)
        self._transport.flush()
        waits = [LONGEST_WAIT_S, self._upgrade.step(now_s), self._clock_keeper.step(now_s), self._alerts.step(now_s)]
        waits.append(self._readiness.step(now_s))
        self._timings.step(now_s, is_draining=self._draining)
        if self.replica.is_leader:
            self._verify_timer.step(now_s)
            waits += self._bulk_loop.step(now_s), self._duties.step(self._live_nodes(now_s))
        waits.append(max(0.0, self._reports.next_overdue_s - now_s))
        return min(wait for wait in waits if wait is not None)

    def submit(self, command: command_pb2.Command, ops: int, on_result: OnResult, *, timeout_s: float = 5.0) -> None:
        """Proposes `command` until it has a result; `on_result` is called once, from within a step or at once."""
        if self._diverged or self._closing:
            on_result(Rejected(NodeDiverged() if self._diverged else NodeDraining()))
            return
        command.clock_epoch = self.machine.rewind.epoch
        self._pending.submit(command, ops, on_result, now_s=self.clock.monotonic(), timeout_s=timeout_s)

    def submit_for_caller(
        self, command: command_pb2.Command, ops: int, on_result: OnResult, *, timeout_s: float
    ) -> None:
        """Like `submit`, but answers NoQuorum at once when there has been no leader for a while."""
        if self._is_leaderless:
            on_result(Rejected(NoQuorum()))
        else:
            self.submit(command, ops, on_result, timeout_s=timeout_s)
            self._head_start.follow(command)

    @property
    def _is_leaderless(self) -> bool:
        """Whether there has been no leader for longer than an election takes."""
        since_s = self.clock.monotonic() - LEADERLESS_PATIENCE_S
        return self.replica.leader_id is None and self._leaderless_since_s < since_s

    def _on_report(self, node_id: int, data: bytes) -> None:
        """Takes in a peer's report about itself."""
        report = report_pb2.NodeReport.FromString(data)
        self._notes.reported(node_id, report, self.clock.monotonic())
        if node_id not in self.replica.membership.voters:
            # A learner's report counts for no majority, and a node that is behind cannot dispatch.
            return
        if node_id not in self._peers:
            self._duties.review_now()
        now_s, own_index = self.clock.monotonic(), self.machine.applied_index
        self._peers.reported(
            node_id, credit=report.worker_credit, applied_index=report.applied_index, own_index=own_index, now_s=now_s
        )
        self.disk_watch.reported(node_id, report.little_room if report.HasField("little_room") else None, now_s)
        self._judge_clock(node_id, report.wall_ms)
        self._watch.reported(node_id, report.applied_index, report.state_digest)
        if report.HasField("verified"):
            self._verifications.reported(node_id, report.verified)
        if not self._diverged and self._watch.is_diverged(self.replica.leader_id):
            others = ", ".join(map(str, self._watch.differs_from()))
            self._diverge(f"this node's state differs from that of the nodes {others}")

    def drain(self) -> None:
        """Fires and leases nothing more, hands leadership over; work under way goes on."""
        self._draining = True
        self.lease_loop.stop()
        self.replica.transfer_leadership(None)

    def close(self, *, commit: bool) -> None:
        """Answers waiting callers with OutcomeUnknown, closes log and store. `commit` saves replaying the log's end."""
        self._closing = True
        self._pending.fail_all(NodeDraining())
        if commit:
            self.machine.commit()
        self._verifications.close()
        self.replica.destroy()
        self._log.close()
        self.machine.close()

    # --- entries' effects -----------------------------------------------------------------------------------------

    def _on_effects(self, effects: Effects) -> None:
        self._watched_index = self.machine.applied_index
        self._watch.applied(self._watched_index, self.machine.digest)
        if effects.verify:
            self._verifications.start()
        for request, result in effects.results:
            # A lease that an earlier process of this node took may have reached a worker: its heartbeats tell.
            if not self._pending.resolve(request, result) and self._pending.is_of_this_process(request):
                self._give_back_orphan(result)
        if effects.results and not self._pending.is_of_this_process(effects.results[-1][0]):
            # An earlier life of this node may have proposed the timings of this entry.
            self.machine.tally.timings.take()
        self.lease_loop.applied(own=any(not isinstance(result, Leased) for _, result in effects.results))
        for ended in effects.leases_ended:
            self._listener.lease_ended(ended)
        for relayed in effects.cancels_relayed:
            self._listener.cancel_relayed(relayed)
        for session in effects.sessions_ended:
            self._listener.session_ended(session)

    def _give_back_orphan(self, result: Result) -> None:
        """A command that had been proposed twice was applied twice: the second lease is given back."""
        if isinstance(result, Leased) and result.executions:
            self.lease_loop.release_undelivered(result)
        elif isinstance(result, SessionOpened):
            close = command_pb2.CloseSession(session=result.session)
            self.submit(command_pb2.Command(close_session=close), 1, lambda _result: None)

    def _follow_membership(self) -> None:
        membership = self.replica.membership
        if membership is self._membership:
            return
        self._membership = membership
        peers = membership.voters - {self._config.node_id}
        for follower in (self.clock, self._watch):
            follower.follow_members(len(membership.voters), peers)
        self._follow_clock()
        self._peers.follow_members(peers)
        self._reports.follow_members(membership.members)
        self._duties.review_now()

    def _follow_snapshots(self) -> None:
        if self.machine.applied_index > self._watched_index:
            # The state reached this index by a snapshot, so older comparisons say nothing about it.
            self._watched_index = self.machine.applied_index
            self._watch.restarted_from_snapshot()

    def _follow_leadership(self) -> None:
        is_leader, leader = self.replica.is_leader, self.replica.leader_id
        if is_leader and not self._was_leader:
            self._duties.lead(self.replica.term)
        self._was_leader = is_leader
        if leader is not None:
            self._leaderless_since_s = self.clock.monotonic()
        if leader != self._leader_seen:
            self._leader_seen = leader
            self._chores.hurry()
            self._reports.report_at_once()
            if leader is not None:
                logger.info("following leader", extra={"leader": leader, "term": self.replica.term})
                self._pending.propose_all_again(self.clock.monotonic())

    # --- reports between the nodes ---------------------------------------------------------------------------------

    def _report_for(self, node_id: int) -> bytes:
        """The report that rides on the next message to a member; empty if none is due."""
        if not self._reports.take_due(node_id, self.clock.monotonic()):
            return b""
        return report_pb2.NodeReport(
            applied_index=self.machine.applied_index,
            state_digest=self.machine.digest,
            worker_credit=min(self._dispatch_capacity, MAX_REPORTED_CREDIT),
            wall_ms=self.clock.own_wall_ms,
            verified=self._verified,
            http_url=self._config.http.url if self.machine.level >= LEVEL_2 else "",
            health=self.health if self.machine.level >= LEVEL_2 else 0,
            little_room=self.disk_watch.little_room,
        ).SerializeToString()

    def _follow_clock(self) -> None:
        self.replica.may_lead = self.clock.may_lead
        # Until `_judge_clock` makes it hand over, the node goes by the others' clocks, if it knows them.
        self.replica.may_stand_in = self.clock.is_judged

    def _judge_clock(self, node_id: int, wall_ms: int) -> None:
        self.clock.reported(node_id, wall_ms)
        self._follow_clock()
        if self.replica.is_leader and not self.clock.is_trusted and not self.replica.transfer_leadership(None):
            self.replica.step_down()

    def _look_for_damage(self) -> None:
        """Picks up the damage that readers on other threads have come across."""
        self._verifications.poll()
        verified = self._verifications.report()
        if verified != self._verified:
            # The other nodes wait for this report.
            self._verified = verified
            self._reports.report_at_once()
        if problem := self._verifications.problem or self.store.damage:
            self._diverge(problem)

    def _diverge(self, problem: str) -> None:
        self._diverged = True
        # The node hears nobody from here on: its answers would wait for a step that never comes.
        self.replica.fatal = NodeDiverged()
        logger.critical(
            "%s: it serves nothing until it is rebuilt from the others. Stop it, run: raftsched repair --data %s",
            problem,
            self._config.data_dir,
            extra={"applied_index": self.machine.applied_index},
        )
        self._pending.fail_all(NodeDiverged())
        try:
            damage_note.write(self._config.data_dir, problem)
        except OSError as error:
            logger.critical("could not note that, so the node would serve again after a restart: %s", error)

    def _live_nodes(self, now_s: float) -> dict[int, int]:
        """Nodes that may dispatch, with their workers' credit."""
        live = self._peers.credits(now_s, self.replica.keeps_up)
        live[self._config.node_id] = self._dispatch_capacity
        return live

    @property
    def _dispatch_capacity(self) -> int:
        """Workers go on giving credit while a node drains, but it fires and leases nothing: its shards are to go."""
        return 0 if self._draining else self.lease_loop.capacity

    # --- status -----------------------------------------------------------------------------------------------------

    def view(self) -> ClusterView:
        """This node's current view of the cluster."""
        replica, machine = self.replica, self.machine
        return ClusterView(
            node_id=self._config.node_id,
            leader_id=replica.leader_id,
            has_quorum=replica.has_quorum,
            term=replica.term,
            commit_index=replica.commit_index,
            applied_index=machine.applied_index,
            first_log_index=replica.first_log_index,
            digest=machine.digest.hex(),
            now_ms=machine.now_ms,
            peers=self._notes.views(replica, self.clock.monotonic()),
            health=self.health,
            cluster_id=self._config.cluster_id,
            version=VERSION,
            level=self._upgrade.view(self.clock.monotonic()),
            clock=self._clock_keeper.view(),
            is_cut_off=replica.has_joined and self._is_leaderless,
            dead_letter_quota=self._config.retention.dead_letter_quota,
            full_disk=self.disk_watch.full_disk,
            verification=self._verifications.view(),
            warnings=self._warnings(),
            waits_for=tuple(sorted(replica.waits_for)),
        )

    def _warnings(self) -> tuple[str, ...]:
        is_open = self.machine.access.mode != ACCESS_MODE_ENFORCE
        replica, verification = self.replica, self._verifications.view()
        own = warnings_of(self._config, verification, replica.waits_for, is_open=is_open, members=replica.membership)
        return own + self.credential_status().warnings

    @property
    def proposals_pending(self) -> int:
        return len(self._pending)

    @property
    def health(self) -> int:
        """A value of raftsched.v1.NodeHealth."""
        if self._diverged:
            return cluster_pb2.NODE_HEALTH_DIVERGED
        return cluster_pb2.NODE_HEALTH_DRAINING if self._draining else self._readiness.health
