"""One node's logic without threads, clocks or network: the Raft replica, the state machine and the background loops.

The background loops (dispatch/) propose the commands that fire due jobs, lease executions to workers, and clean up. The
engine does nothing except when it is called. Time, randomness and the transport are injected (environment.py), so
core.py can run it on a thread, and the simulator can run a whole cluster in one process from one seed.
"""

import logging
from collections.abc import Callable
from dataclasses import replace

from raftsched.common.version import VERSION
from raftsched.dispatch.bulk_loop import BulkLoop
from raftsched.dispatch.cluster_view import ClusterView, PeerView
from raftsched.dispatch.eviction_loop import EvictionLoop
from raftsched.dispatch.fire_loop import FireLoop, let_create_fire
from raftsched.dispatch.leader_duties import LeaderDuties
from raftsched.dispatch.lease_planner import leases_in
from raftsched.dispatch.load import grace_ms
from raftsched.dispatch.pending import OnResult, PendingTable
from raftsched.dispatch.ports import Proposal
from raftsched.dispatch.rounds import Rounds
from raftsched.internal.v1 import command_pb2, report_pb2
from raftsched.model.errors import NodeDiverged, NodeDraining, NoQuorum, Unsettled
from raftsched.node import corruption_note
from raftsched.node.alerts.alert_loop import AlertLoop
from raftsched.node.awaited_outcomes import AwaitedOutcomes
from raftsched.node.chores import Chores
from raftsched.node.clock_rewind import ClockRewinder
from raftsched.node.cluster_clock import ClusterClock
from raftsched.node.config import NodeConfig
from raftsched.node.disk_forecast import DiskForecaster
from raftsched.node.disk_gate import DiskGate
from raftsched.node.disk_relief import DiskRelief
from raftsched.node.disk_watch import DiskWatch, Writes
from raftsched.node.divergence import DivergenceWatch
from raftsched.node.environment import EngineEnvironment
from raftsched.node.links import LinkWatch
from raftsched.node.own_ports import own_ports
from raftsched.node.readiness import Readiness
from raftsched.node.reports import LivePeers, PeerNotes, ReportSchedule
from raftsched.node.shared_settings import disagreements, shared_settings
from raftsched.node.status_warnings import warnings_of
from raftsched.node.timings_loop import TimingsLoop
from raftsched.node.upgrade import Upgrade
from raftsched.node.verification import Verifications, VerifyTimer
from raftsched.raft.config import LOG_KEEP_ENTRIES, LogWindow, RaftConfig
from raftsched.raft.log import RaftLog
from raftsched.raft.membership import Membership
from raftsched.raft.replica import Replica
from raftsched.state.commands.deadlines import Deferred
from raftsched.state.machine import Machine
from raftsched.state.results import Effects, Rejected, Result, SessionOpened
from raftsched.store.environment import Store
from raftsched.v1 import cluster_pb2
from raftsched.v1.access_pb2 import ACCESS_MODE_ENFORCE

logger = logging.getLogger(__name__)

# The longest time between two polls. Any event that the engine waits for wakes it sooner.
LONGEST_WAIT_S = 1.0
# The cap on the credit (see `_dispatch_capacity`) that a node reports to its peers. Workers choose their own credit, so
# the sum could otherwise overflow the report's field.
MAX_REPORTED_CREDIT = 1 << 40
# After this long without a leader, which is longer than an election takes, calls fail at once instead of waiting.
LEADERLESS_TIMEOUT_S = 4.0
# The random bits in a process's first request number, by which commands are matched with their results. Even with 2 **
# 30 requests each, the numbers of two processes of a node overlap with a probability of only 2 ** -31.
REQUEST_BITS = 62
# The limit on one log entry, in *operations*: a command's estimated cost, such as the number of jobs that it creates.
# A larger command gets an entry of its own. Senders wait for the entry that is being applied.
ENTRY_MAX_OPS = 2_000


class Engine:
    """All parts of one node. It is created, called and closed on one thread, the core thread.

    Opening raises StoreCorrupt. An exception from `poll` is fatal. Other threads may read `store`, the clock, and
    single values.

    Invariant: every submitted command gets exactly one result. `_pending` proposes the command again until it has one,
    or until it times out, so a command may be applied twice.

    Invariant: `_draining`, `_diverged` and `_closing` never become false again. A diverged node applies nothing,
    handles no Raft message, and rejects every command.
    """

    # The simulator replaces these classes with ones that it can observe or make fail.
    _store_type: Callable[..., Store] = Store
    _machine_type: Callable[..., Machine] = Machine
    _log_type: Callable[..., RaftLog] = RaftLog

    def __init__(self, config: NodeConfig, environment: EngineEnvironment) -> None:
        self._config = config
        self.clock = ClusterClock(environment.clock, members=len(config.peers))
        self._transport = environment.transport
        self._listener = environment.listener
        self.credential_status = environment.credential_status
        # Set by `drain` (a graceful stop), by `close`, and by `_diverge` (the state is corrupt or differs from the
        # peers').
        self._draining = False
        self._closing = False
        self._diverged = False
        self._divergence = DivergenceWatch(members=len(config.peers))
        # The last applied index whose digest `_divergence` has seen. If the state is ever beyond it, a snapshot was
        # installed.
        self._watched_index = 0
        # What the peers' reports say: which peers can dispatch work, and their details for the status.
        self._peers = LivePeers()
        self._notes = PeerNotes(config.node_id, config.http.url, self.clock.monotonic())
        # The hash from this node's last verification, which its reports carry.
        self._verified: report_pb2.Verified | None = None
        # For detecting changes: the last term that this node has led, and the leader at the last poll. Then the last
        # time at which a leader was known.
        self._led_term = 0
        self._leader_seen: int | None = None
        self._leaderless_since_s = self.clock.monotonic()
        # When the engine last ran, and the gap from which it counts as frozen: the longest sleep, and then the time in
        # which every worker sends a heartbeat.
        self._ran_s = self.clock.monotonic()
        self._frozen_after_s = LONGEST_WAIT_S + config.session_ttl_ms / 1000 / 4
        config.data_dir.mkdir(parents=True, exist_ok=True)
        corruption_note.raise_if_present(config.data_dir)
        self.store = self._store_type(config.data_dir / "state")
        try:
            self.machine = self._machine_type(self.store, node_id=config.node_id)
        except Unsettled:
            self.store.close()
            raise
        self._log = self._log_type(config.data_dir / "log", background=environment.log_background)
        self.replica = Replica(
            RaftConfig(
                node_id=config.node_id,
                peers=config.peers,
                entry_max_ops=ENTRY_MAX_OPS,
                log_keep_entries=config.log_keep_entries or LOG_KEEP_ENTRIES,
                log_window=None if config.log_keep_entries else LogWindow(),
                snapshot_dir=config.data_dir / "snapshots",
                snapshot_chunk_bytes=environment.snapshot_chunk_bytes,
                new_cluster=config.new_cluster,
                bootstrap_wait_ms=config.bootstrap_wait_ms,
            ),
            log=self._log,
            machine=self.machine,
            transport=environment.transport,
            clock=self.clock,
            rng=environment.rng,
            on_effects=self._on_effects,
            background=environment.snapshot_background,
            find_room=environment.find_room,
        )
        self.disk_watch = DiskWatch(
            node_id=config.node_id,
            store=self.store,
            reserve=config.disk_reserve_bytes,
            measure=environment.measure_disk,
            relief=DiskRelief(self.store, self.machine.commit),
            now_s=self.clock.monotonic(),
            writes=lambda: Writes(self._log.appended_bytes, self._log.last_index, self.machine.committed_index),
        )
        self._disk_gate = DiskGate(self.disk_watch)
        self._verifications = Verifications(
            node_id=config.node_id,
            members=lambda: self.replica.membership.voters,
            machine=self.machine,
            store=self.store,
            log=self._log,
            clock=self.clock,
            background=environment.verify_background,
        )
        self._verify_timer = VerifyTimer(
            every_ms=config.verify_every_ms,
            machine=self.machine,
            verifications=self._verifications,
            submit=self.submit,
            clock=self.clock,
        )
        self._update_may_lead()
        # Request numbers start at a random value, because a restart replays the entries of earlier processes, whose
        # results must not match this process's requests. Starting from the current time could repeat numbers, since the
        # clock can be set back.
        first_request = 1 + environment.rng.getrandbits(REQUEST_BITS)
        self._pending = PendingTable(
            node_id=config.node_id,
            first_request=first_request,
            propose=self.replica.propose,
            log_position=lambda: (self.machine.applied_index, self.replica.last_log_index),
        )
        self._awaited = AwaitedOutcomes(self.machine)
        self.rounds = Rounds(
            machine=self.machine,
            submit=self.submit,
            clock=self.clock,
            session_ttl_ms=config.session_ttl_ms,
            are_outcomes_awaited=lambda: self._awaited.exist(self.clock.monotonic()),
        )
        self._fire_loop = FireLoop(
            node_id=config.node_id,
            machine=self.machine,
            submit=self.submit,
            clock=self.clock,
            served_queues=self.machine.served_queues,
            pacing=self.rounds.pacing,
        )
        self._duties = LeaderDuties(
            node_id=config.node_id,
            machine=self.machine,
            submit=self._submit_chore,
            clock=self.clock,
            session_grace_ms=config.session_ttl_ms,
            retention=config.retention,
        )
        self._forecaster = DiskForecaster(self.store, config.retention, self.machine.job_metrics.key_lifetimes)
        self._eviction = EvictionLoop(
            self.machine,
            self._submit_chore,
            self.clock,
            config.retention,
            disk_bytes=lambda: self._notes.median_disk_bytes(self.replica.membership.voters),
        )
        self._bulk_loop = BulkLoop(
            self.machine,
            self._submit_chore,
            self.clock,
            refusal_of_work=self.disk_watch.refusal,
            store=self.store,
            background=environment.search_background,
        )
        self._upgrade = Upgrade(
            replace(environment.release, pins_level=config.upgrade_hold),
            machine=self.machine,
            replica=self.replica,
            transport=environment.transport,
            alarm_after_s=config.upgrade_alarm_after_ms / 1000,
            initial_budget=config.retention.initial_max_size,
        )
        self._alerts = AlertLoop(
            config,
            self.machine,
            self._submit_chore,
            self.clock,
            self.view,
            self.disk_watch.refusal,
            self.credential_status,
        )
        self._timings = TimingsLoop(self.machine, self.submit, first_batch=first_request)
        self._clock_rewinder = ClockRewinder(self.clock, self.machine, self.replica)
        self._reports = ReportSchedule(
            config.node_id, leader=lambda: self.replica.leader_id, send_alone=environment.transport.send_report
        )
        self._links = LinkWatch(self.replica, environment.transport)
        self._notes.settings[config.node_id] = shared_settings(config)
        self._readiness = Readiness(self.replica, self._log, self.machine)
        self._chores = Chores(self._do_chores)
        # The membership that `_sync_membership` last passed on to the clock, the digest comparison and the reports.
        self._membership: Membership | None = None
        self._sync_membership()
        self._transport.report_for = self._report_for
        self._transport.on_report = self._on_report
        self._watch_disks(self.clock.monotonic())

    def poll(self) -> float:
        """Does all work that is due, but applies at most one entry. Returns the seconds until the next poll is due."""
        if not self._diverged:
            self._check_for_corruption()
        if self._diverged:
            self._report_corruption()
            return LONGEST_WAIT_S
        self._check_for_freeze()
        if self._awaited.poll(self._ran_s):
            self._reports.report_at_once()
            self._chores.hurry()
        # A round begins before the replica's tick, and so shares an entry with the calls that have just arrived.
        waits: list[float | None] = [self.rounds.poll()]
        proposals, applied_index = self._pending.proposals, self.machine.applied_index
        waits.append(self.replica.tick())
        self._sync_membership()
        self._detect_snapshot()
        self._sync_leadership()
        now_s = self.clock.monotonic()
        if not (self._draining or self.rounds.planner.is_suspended):
            waits.append(self._fire_loop.poll())
        waits.append(self._chores.poll(now_s, is_busy=applied_index < self.replica.last_log_index))
        alarm_s = self._pending.poll(now_s)
        waits.append(None if alarm_s is None else max(0.0, alarm_s - now_s))
        if self.machine.applied_index > applied_index:
            waits.append(self.rounds.entry_applied())
        # A command that was just proposed is sent by the replica's next tick.
        is_due = self._pending.proposals > proposals
        return 0.0 if is_due else min(wait for wait in waits if wait is not None)

    def _check_for_freeze(self) -> None:
        """Gives workers a new leader's grace period if this leader was frozen, and so could renew no session."""
        now_s = self.clock.monotonic()
        gap_s, self._ran_s = now_s - self._ran_s, now_s
        if gap_s > self._frozen_after_s and self.replica.is_leader and self.replica.term == self._led_term:
            self._report_freeze(gap_s)
            self._duties.lead(self._led_term)

    def _report_freeze(self, gap_s: float) -> None:
        logger.warning("this leader did not run for %.1f s: workers get time to renew their sessions", gap_s)

    def _do_chores(self, now_s: float) -> float:
        """Runs the periodic checks and the leader's loops. Returns the seconds until they are due again."""
        self._watch_disks(now_s)
        links_wait_s = self._watch_links(now_s)
        self._reports.send_overdue(now_s)
        self._transport.flush()
        waits = [LONGEST_WAIT_S, self._upgrade.poll(now_s), self._clock_rewinder.poll(now_s), self._alerts.poll(now_s)]
        waits += self._readiness.poll(now_s), links_wait_s
        self._timings.poll(now_s, is_draining=self._draining)
        is_overloaded = self.rounds.load.is_overloaded(now_s)
        self._notes.note_own_load(self.rounds.delay_ms(), now_s, is_overloaded=is_overloaded)
        if self.replica.is_leader:
            self._verify_timer.poll(now_s)
            late_ms = grace_ms(self._notes.longest_delay_ms(now_s), self._config.session_ttl_ms)
            if (bulk_wait_s := self._bulk_loop.poll(now_s)) is not None:
                # Its search reads the store's latest commit.
                self.replica.freshen_commit()
                waits.append(bulk_wait_s)
            # The freeze may have begun within this poll, and the duties are about to expire sessions.
            self._check_for_freeze()
            live_nodes, deferred = self._live_nodes(now_s), self._deferred_timers(now_s)
            is_short = self._eviction.is_near_budget or self.disk_watch.is_near_warning or self.disk_watch.is_any_tight
            waits.append(
                self._duties.poll(
                    live_nodes, late_ms, deferred, is_overloaded=is_overloaded, is_short_of_space=is_short
                )
            )
            waits.append(self._eviction.poll(now_s))
            self._notes.budget = self._eviction.status
        self._forecast_disk(now_s)
        waits.append(max(0.0, self._reports.next_overdue_s - now_s))
        return min(wait for wait in waits if wait is not None)

    def _watch_disks(self, now_s: float) -> None:
        watch = self.disk_watch
        if watch.poll(self.replica.membership.voters, now_s):
            self._reports.report_at_once()
        self.rounds.planner.is_suspended = watch.is_suspended
        if watch.needs_close_watch:
            # The watch is a reader too: until a commit it can only estimate how much the state grows, and the log must
            # keep its copy of the same data.
            self.replica.freshen_commit()
        if disk := watch.reading:
            self.replica.set_spare_disk_bytes(disk.free - 2 * disk.reserve, least_bytes=watch.floor_bytes // 2 or None)
            if disk.free < disk.reserve:
                self.replica.on_low_disk()

    def _watch_links(self, now_s: float) -> float | None:
        wait_s = self._links.sample(now_s)
        if self._notes.note_own_links(self._links.lossy, self.replica.membership.members, now_s):
            self._reports.report_at_once()
        if self._notes.has_poor_links() and self._links.may_yield(now_s):
            self._links.yield_if_poorly_connected(self._peer_views(), now_s)
        return wait_s

    def _deferred_timers(self, now_s: float) -> Deferred:
        watch = self.disk_watch
        return Deferred(watch.is_suspended, run_timeouts=now_s < watch.suspended_until_s)

    def _forecast_disk(self, now_s: float) -> None:
        if (disk := self.disk_watch.reading) is None or self.health != cluster_pb2.NODE_HEALTH_SERVING:
            return
        if outlook := self._forecaster.poll(disk, self._notes.budget, now_ms=self.clock.wall_ms(), now_s=now_s):
            self._notes.disks[self._config.node_id] = outlook

    def submit(
        self,
        command: command_pb2.Command,
        ops: int,
        on_result: OnResult,
        *,
        timeout_s: float = 5.0,
        may_defer: bool = False,
    ) -> None:
        """Proposes `command`, which costs `ops` operations to apply, and retries until it has a result or times out.

        `on_result` is called once, in a later poll or before this returns. For `may_defer`, see `PendingTable`.
        """
        if self._diverged or self._closing:
            on_result(Rejected(NodeDiverged() if self._diverged else NodeDraining()))
            return
        command.clock_epoch = self.machine.rewind.epoch
        let_create_fire(command)
        self._pending.submit(
            command, ops, on_result, now_s=self.clock.monotonic(), timeout_s=timeout_s, may_defer=may_defer
        )

    def _submit_chore(
        self, command: command_pb2.Command, ops: int, on_result: OnResult, *, timeout_s: float = 5.0
    ) -> None:
        def finish(result: Result) -> None:
            self._chores.note_result()
            on_result(result)

        self.submit(command, ops, finish, timeout_s=timeout_s)

    def submit_for_caller(
        self, command: command_pb2.Command, ops: int, on_result: OnResult, *, timeout_s: float
    ) -> None:
        """Like `submit`, for a client's call: fails at once with NoQuorum after LEADERLESS_TIMEOUT_S without a leader.

        A worker's command or a single create is merged with others, and may get their timeout (`Rounds.add`).
        """
        if not self.disk_watch.is_ample:
            if not (admitted := self._disk_gate.admit(command, on_result, members=len(self.replica.membership.voters))):
                return
            on_result = admitted
        if self._is_leaderless:
            on_result(Rejected(NoQuorum()))
        elif self._diverged or self._closing or not self.rounds.add(Proposal(command, ops, on_result), timeout_s):
            self.submit(command, ops, on_result, timeout_s=timeout_s, may_defer=True)

    @property
    def _is_leaderless(self) -> bool:
        """Whether there has been no leader for longer than an election takes."""
        since_s = self.clock.monotonic() - LEADERLESS_TIMEOUT_S
        return self.replica.leader_id is None and self._leaderless_since_s < since_s

    def _on_report(self, node_id: int, data: bytes) -> None:
        """Handles a peer's serialized NodeReport: its applied index, digest, clock, disk and worker credit.

        It may run while an entry is half applied (see `Replica`), and so reads only the machine's plain attributes.
        """
        report = report_pb2.NodeReport.FromString(data)
        self._notes.reported(node_id, report, self.clock.monotonic())
        if report.awaits_results:
            self._awaited.note_peer_expects_calls(self.clock.monotonic())
        if node_id not in self.replica.membership.voters:
            # The clock, disk and digest checks below count only voters. A learner is still catching up, so it is given
            # no shards to fire either.
            return
        if report.HasField("verified"):
            self._verifications.reported(node_id, report.verified)
        if report.health == cluster_pb2.NODE_HEALTH_DIVERGED:
            return
        if node_id not in self._peers:
            self._duties.review_now()
        self.replica.note_applied(node_id, report.applied_index)
        now_s, own_index = self.clock.monotonic(), self.machine.applied_index
        self._peers.reported(
            node_id, credit=report.worker_credit, applied_index=report.applied_index, own_index=own_index, now_s=now_s
        )
        self.disk_watch.reported(
            node_id,
            report.low_space_bytes if report.HasField("low_space_bytes") else None,
            now_s,
            headroom_bytes=report.headroom_bytes if report.HasField("headroom_bytes") else None,
            is_critical=report.is_disk_critical,
        )
        self._on_peer_clock(node_id, report.wall_ms)
        self._divergence.reported(node_id, report.applied_index, report.state_digest)
        if not self._diverged and self._divergence.is_diverged(self.replica.leader_id):
            others = ", ".join(map(str, self._divergence.differs_from()))
            self._diverge(f"this node's state differs from that of the nodes {others}")

    def drain(self) -> None:
        """Begins a graceful stop: stops firing and leasing, and transfers leadership. Work in flight continues."""
        self._draining = True
        self.rounds.planner.stop()
        self.replica.transfer_leadership(None)

    def close(self, *, commit: bool) -> None:
        """Fails the waiting commands, and closes the log and the store.

        With `commit`, the state is committed first, so that the next start need not replay the end of the log.
        """
        self._closing = True
        self.rounds.flush()
        self._pending.fail_all(NodeDraining())
        if commit:
            self.machine.commit()
            self._forecaster.save()
        self._verifications.close()
        self._bulk_loop.close()
        self.replica.destroy()
        self._log.close(saves_commit_index=self.replica.has_failed_entry)
        self.machine.close()

    # --- the effects of applied entries -------------------------------------------------------------------------------

    def _on_effects(self, effects: Effects) -> None:
        self._watched_index = self.machine.applied_index
        self._divergence.applied(self._watched_index, self.machine.digest)
        self.rounds.pacing.entry_s = self.replica.entry_s
        if effects.verify:
            self._verifications.start()
        for request, result in effects.results:
            # If no caller waits for a result, the lease or session that it created is released, but only if this
            # process proposed the command. A lease taken by an earlier process of this node may have reached a worker,
            # and that worker's heartbeats show whether it did.
            if not self._pending.resolve(request, result) and self._pending.is_of_this_process(request):
                self._undo_orphan(result)
        if effects.results and not self._pending.is_of_this_process(effects.results[-1][0]):
            # This entry has commands of an earlier process of this node, so it is being replayed. Applying it has
            # measured the wait and run times of its executions again, which that process may already have proposed for
            # the history. The measurements are discarded, so that they are not counted twice.
            self.machine.job_metrics.timings.clear()
        for ended in effects.leases_ended:
            self._listener.lease_ended(ended)
        for relayed in effects.cancels_relayed:
            self._listener.cancel_relayed(relayed)
        for session in effects.sessions_ended:
            self._listener.session_ended(session)
        if effects.sessions_absent:
            self.rounds.planner.note_absent(effects.sessions_absent)

    def _undo_orphan(self, result: Result) -> None:
        """Releases the lease, or closes the session, of a result that nobody waits for.

        That happens when a command was applied twice, or after it had timed out.
        """
        self.rounds.planner.release([*leases_in(result).values()])
        if isinstance(result, SessionOpened):
            close = command_pb2.CloseSession(session=result.session)
            self.submit(command_pb2.Command(close_session=close), 1, lambda _result: None)

    def _sync_membership(self) -> None:
        membership = self.replica.membership
        if membership is self._membership:
            return
        self._membership = membership
        peers = membership.voters - {self._config.node_id}
        for part in (self.clock, self._divergence):
            part.sync_members(len(membership.voters), peers)
        self._update_may_lead()
        self._peers.sync_members(peers)
        self._reports.sync_members(membership.members)
        self._duties.review_now()

    def _detect_snapshot(self) -> None:
        if self.machine.applied_index != self._watched_index:
            # The applied index has changed although no entry was applied, so the state was replaced. The digests
            # that were recorded for comparison with the peers do not describe the new state.
            self._watched_index = self.machine.applied_index
            self._divergence.restarted_from_snapshot()

    def _sync_leadership(self) -> None:
        leader = self.replica.leader_id
        if self.replica.is_leader and self.replica.term != self._led_term:
            self._led_term = self.replica.term
            self._duties.lead(self._led_term)
            self._eviction.lead()
        if leader is not None:
            self._leaderless_since_s = self.clock.monotonic()
        if leader != self._leader_seen:
            self._leader_seen = leader
            self._chores.hurry()
            self.rounds.leader_changed()
            self._reports.report_at_once()
            if leader is not None:
                logger.info("following leader", extra={"leader": leader, "term": self.replica.term})
                self._pending.propose_all_again(self.clock.monotonic())

    # --- reports between the nodes ------------------------------------------------------------------------------------

    def _report_for(self, node_id: int) -> bytes:
        """Returns the serialized report to attach to the next message to a member, or b"" if none is due."""
        now_s = self.clock.monotonic()
        if not self._reports.take_due(node_id, now_s):
            return b""
        credentials = self.credential_status()
        return report_pb2.NodeReport(
            poor_links=sorted(self._notes.own_poor_links),
            settings=self._notes.settings[self._config.node_id],
            applied_index=self.machine.applied_index,
            state_digest=self.machine.digest,
            worker_credit=min(self._dispatch_capacity, MAX_REPORTED_CREDIT),
            wall_ms=self.clock.own_wall_ms,
            verified=self._verified,
            http_url=self._config.http.url,
            health=self.health,
            low_space_bytes=self.disk_watch.low_space_bytes,
            headroom_bytes=self.disk_watch.headroom_bytes,
            is_disk_critical=self.disk_watch.is_critical,
            awaits_results=self._awaited.expects_calls(now_s),
            disk=self._notes.disks.get(self._config.node_id),
            budget=self._notes.budget if self.replica.is_leader else None,
            ports=own_ports(self._config, credentials),
            secret_ids=credentials.secret_ids,
            snapshot_problem=self.replica.snapshot_problem,
            worker_delay_ms=self.rounds.delay_ms(),
            is_overloaded=self.rounds.load.is_overloaded(now_s),
            worker_slots=self.rounds.planner.worker_slots() if self._notes.has_recent_overload(now_s) else None,
        ).SerializeToString()

    def _update_may_lead(self) -> None:
        """Lets the replica campaign only if this machine's clock is trusted, or as a last resort."""
        self.replica.may_lead = self.clock.may_lead
        # A node with a wrong clock leads as a last resort if it has entries that the other candidates lack. It then
        # stamps entries with the peers' time, so it must have compared clocks with them. `_on_peer_clock` soon makes it
        # transfer the leadership.
        self.replica.may_lead_as_last_resort = self.clock.is_checked

    def _on_peer_clock(self, node_id: int, wall_ms: int) -> None:
        """Records a peer's wall clock. A leader whose own clock turns out to be wrong gives up its leadership."""
        self.clock.reported(node_id, wall_ms)
        self._update_may_lead()
        if self.replica.is_leader and not self.clock.is_trusted and not self.replica.transfer_leadership(None):
            self.replica.step_down()

    def _check_for_corruption(self) -> None:
        """Stops serving if a verification, or a reader on another thread, has found corruption."""
        self._verifications.poll()
        verified = self._verifications.report()
        if verified != self._verified:
            # This node has a new hash of its state from a verification. It reports the hash at once, because the other
            # nodes are waiting to compare it with theirs.
            self._verified = verified
            self._reports.report_at_once()
        if problem := self._verifications.problem or self.store.corruption:
            self._diverge(problem)

    def announce_corruption(self, problem: str) -> None:
        """Call it before `close` if corruption has interrupted the core thread. Records it, and tells the peers."""
        self._diverge(problem)
        self._report_corruption()

    def _report_corruption(self) -> None:
        """Sends the due reports, from which the leader raises an alarm."""
        self._reports.send_overdue(self.clock.monotonic())
        self._transport.flush()

    def _diverge(self, problem: str) -> None:
        """Stops serving permanently, and records `problem` on disk, so that a restart does not serve either."""
        self._diverged = True
        self._reports.report_at_once()
        # The replica must ignore messages from now on. It is never ticked again, so its replies would pile up unsent.
        self.replica.fatal = NodeDiverged()
        logger.critical(
            "%s: it serves nothing until it is rebuilt from the others. Stop it, run: raftsched repair --data %s "
            "(without an intact peer, see docs/operating/corruption.md instead)",
            problem,
            self._config.data_dir,
            extra={"applied_index": self.machine.applied_index},
        )
        self.rounds.flush()
        self._pending.fail_all(NodeDiverged())
        try:
            corruption_note.write(self._config.data_dir, problem)
        except OSError as error:
            logger.critical("could not note that, so the node would serve again after a restart: %s", error)

    def _live_nodes(self, now_s: float) -> dict[int, int]:
        """Returns the nodes that can be assigned shards to fire, each with the credit of its workers."""
        live = self._peers.credits(now_s, self.replica.keeps_up)
        live[self._config.node_id] = self._dispatch_capacity
        return live

    @property
    def _dispatch_capacity(self) -> int:
        """The credit of this node's workers: an estimate of how many executions they can take at once.

        Each worker counts with the most executions that it has ever asked for and not yet received. The result is 0
        during a graceful stop, although workers still send credit, so that the leader reassigns this node's shards.
        """
        return 0 if self._draining else self.rounds.planner.capacity

    # --- status -------------------------------------------------------------------------------------------------------

    def view(self) -> ClusterView:
        """Returns this node's current view of the cluster."""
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
            peers=self._peer_views(),
            overload_slots=self._notes.overload_slots(self.rounds.planner.worker_slots, self.clock.monotonic()),
            health=self.health,
            cluster_id=self._config.cluster_id,
            version=VERSION,
            level=self._upgrade.view(self.clock.monotonic()),
            clock=self._clock_rewinder.view(),
            is_cut_off=replica.has_joined and self._is_leaderless,
            dead_letter_quota=self._config.retention.dead_letter_quota,
            budget=self._notes.budget,
            full_disk=self.disk_watch.full_disk,
            verification=self._verifications.view(),
            warnings=self._warnings(),
            waits_for=tuple(sorted(replica.waits_for | replica.election_waits_for)),
            has_cluster_state=replica.has_cluster_state,
        )

    def _peer_views(self) -> tuple[PeerView, ...]:
        credentials = self.credential_status()
        ports = own_ports(self._config, credentials)
        return self._notes.views(self.replica, ports, credentials.secret_ids, self.clock.monotonic())

    def _warnings(self) -> tuple[str, ...]:
        is_open = self.machine.access.mode != ACCESS_MODE_ENFORCE
        replica, verification = self.replica, self._verifications.view()
        own = warnings_of(
            self._config,
            verification,
            replica.waits_for,
            replica.election_waits_for,
            is_open=is_open,
        )
        settings = {node: one for node, one in self._notes.settings.items() if node in replica.membership.members}
        return (*own, *self.credential_status().warnings, *disagreements(settings))

    @property
    def proposals_pending(self) -> int:
        return len(self._pending)

    @property
    def health(self) -> int:
        """A value of raftsched.v1.NodeHealth."""
        if self._diverged:
            return cluster_pb2.NODE_HEALTH_DIVERGED
        return cluster_pb2.NODE_HEALTH_DRAINING if self._draining else self._readiness.health
