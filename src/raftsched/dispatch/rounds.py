"""Serves all of a node's workers in rounds, and lets single creates pass them.

A command costs about as much as a hundred executions, however small it is. So a *round* proposes everything that has
arrived since the last round as one command for each operation (merging.py), followed by the leases for the workers'
credit (lease_planner.py). These commands share a log entry, unless they exceed its size.

The next round begins when this one has been applied. As in a group commit, an idle node therefore starts a round at
once, and rounds grow with the load. A light load would keep it just as busy, with rounds of one job. So the node
*lingers* after a round that has leased several executions and has left none waiting: new jobs, successes and heartbeats
gather for the next round. Anything else ends that at once. No node lingers while something may wait for a success.

Every round takes all reports and heartbeats, but a bounded number of leases, so a node that is behind hands out less
work, and stays in touch with its workers.

Creates wait for no round. If one can begin before they are applied, it also leases their jobs.
"""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial

from raftsched.dispatch.lease_planner import LeasePlanner
from raftsched.dispatch.lingering import Lingering
from raftsched.dispatch.load import Load, grace_ms
from raftsched.dispatch.merging import MERGED_AT_ONCE, as_create_many, merge
from raftsched.dispatch.pacing import Pacing
from raftsched.dispatch.pending import BULKY_BYTES
from raftsched.dispatch.ports import MachineViews, Proposal, Submit
from raftsched.dispatch.urgency import depends_on_reports
from raftsched.raft.ports import Clock
from raftsched.state.commands.create_many import is_single
from raftsched.state.results import Rejected, Result

# A round waits at most this long for the previous one, which may have been lost in a change of leader. Together with a
# worker's own batching, this must stay below REPORT_GRACE_MS (state/commands/run_timeouts.py).
LONGEST_WAIT_S = 0.25
# The worker protocol promises a response within 5 s, which includes the wait for a round.
TIMEOUT_S = 4.0
# Heartbeats alone are in no hurry. They wait for a round for up to this part of the session's TTL.
HEARTBEAT_WAIT_FRACTION = 0.02
# The operations that can wait while the node lingers.
_PATIENT = frozenset(("started", "ack", "renew"))
# The operations that may have a large payload or result.
_MAY_BE_BULKY = ("ack", "create_jobs", "spawn_children", "write_keys", "set_cleanup", "continue_as_new")


@dataclass(slots=True, eq=False)
class _Round:
    began_s: float
    # The time since which a worker has waited for this round.
    awaited_since_s: float
    # The number of its commands that lack a result.
    unfinished: int
    has_leases: bool
    # A flush holds up no later round. Otherwise a steady flow of large results would keep all leases waiting.
    is_flush: bool = False
    # How long the entries with its leases took to apply, by their index.
    leasing_s: dict[int, float] = field(default_factory=dict)
    # The callbacks of the other commands. They run when the round ends, so that each worker gets a single message.
    finished: list[Callable[[], None]] = field(default_factory=list)
    # False if the round's duration says nothing about the load, because the cluster lacked a leader or a quorum.
    is_measured: bool = True


@dataclass(slots=True)
class _Creates:
    """The creates since the last poll."""

    proposals: list[Proposal] = field(default_factory=list)
    # The longest of their timeouts.
    timeout_s: float = 0.0
    # Whether any of them `depends_on_reports`. Then none overtakes, which keeps the order of a call's sends.
    follow_reports: bool = False


class Rounds:
    """Collects the commands, and begins the rounds. Only the core thread changes it.

    `_waiting` and `_creates` need no bound, because each stream and the API limit their commands in flight.

    Invariant: at most one round in flight has leases, so each plan sees the effects of all earlier ones.
    """

    def __init__(
        self,
        *,
        machine: MachineViews,
        submit: Submit,
        clock: Clock,
        session_ttl_ms: int,
        are_outcomes_awaited: Callable[[], bool],
    ) -> None:
        self._machine, self._are_outcomes_awaited = machine, are_outcomes_awaited
        self._submit = submit
        self._clock = clock
        self._session_ttl_ms = session_ttl_ms
        self.load = Load()
        self.pacing = Pacing()
        self.planner = LeasePlanner(machine=machine, submit=submit, clock=clock)
        # The commands for the next round by operation. No list is empty.
        self._waiting: dict[str, list[Proposal]] = {}
        # When the first of them arrived that is not a heartbeat, and when they must be proposed. Infinite without any.
        self._waiting_since_s = self._due_s = math.inf
        self._creates = _Creates()
        # The creates in flight whose jobs no plan has expected, by the identity of their command.
        self._unplanned: dict[int, Proposal] = {}
        self._in_flight: list[_Round] = []
        self._lingering = Lingering()
        # When `poll` last ran.
        self._polled_s = -math.inf
        # Whether a worker's message, or one with only a heartbeat, must wake the core thread. If not, the thread will
        # call `poll` in time anyway. The event loop reads both.
        self.wakes_for_work = self.wakes_for_heartbeats = True

    def add(self, proposal: Proposal, timeout_s: float = TIMEOUT_S) -> bool:
        """Keeps a command for the next round, or a create for the next poll. Returns False for any other command.

        Merged creates get the longest of their timeouts, and all other commands get TIMEOUT_S.
        """
        command = proposal.command
        operation = command.WhichOneof("op") or ""
        is_send = operation == "create_jobs" and not command.HasField("naming") and is_single(command.create_jobs)
        if not is_send and operation not in MERGED_AT_ONCE:
            return False
        if operation in _MAY_BE_BULKY and command.ByteSize() > BULKY_BYTES:
            # It would delay the round's heartbeats. But it must not overtake earlier commands, such as its notes.
            self.flush()
            return False
        if is_send:
            return self.add(as_create_many(proposal), timeout_s)
        now_s = self._clock.monotonic()
        if operation == "create_many":
            self._creates.proposals.append(proposal)
            self._creates.follow_reports |= depends_on_reports(command)
            self._creates.timeout_s = max(self._creates.timeout_s, timeout_s)
            self.pacing.sent_s = self._lingering.arrived_s = now_s
            return True
        if command.session and self._machine.has_leases_of(command):
            # The restriction to one session would change nothing, and would keep the command from being merged.
            command.session = 0
        deferral_s = self._heartbeat_wait_s() if operation == "renew" else 0.0
        self._due_s = min(self._due_s, now_s + deferral_s)
        if not deferral_s:
            self._lingering.arrived_s = now_s
            # Unless it has woken the core thread, the command may have been in its inbox since the last poll.
            self._waiting_since_s = min(self._waiting_since_s, now_s if self.wakes_for_work else self._polled_s)
        self._waiting.setdefault(operation, []).append(proposal)
        return True

    def _heartbeat_wait_s(self) -> float:
        longest_s = min(self._session_ttl_ms / 1000 * HEARTBEAT_WAIT_FRACTION, LONGEST_WAIT_S)
        return min(self.pacing.interval_for(self.planner.stream_count), longest_s)

    def entry_applied(self) -> float | None:
        """Like `poll`, but leaves a round that is due to the next poll, so that it has the calls in the inbox."""
        now_s = self._polled_s = self._clock.monotonic()
        if self._in_flight or self._unplanned or self._waiting_since_s < math.inf or self.planner.may_have_work:
            return self._wait_for_work(self._lingering.end_s, now_s) if self._is_lingering(now_s) else 0.0
        return self._wait_for_work(self._due_s, now_s)

    def _wait_for_work(self, until_s: float, now_s: float) -> float | None:
        self.wakes_for_work, self.wakes_for_heartbeats = True, not self._waiting
        return None if until_s == math.inf else max(0.0, until_s - now_s)

    def poll(self) -> float | None:
        """Proposes the creates, and a round if one is due.

        Returns the seconds until the next call, or None to wait for an entry.
        """
        now_s = self._polled_s = self._clock.monotonic()
        self.wakes_for_work = self.wakes_for_heartbeats = False
        began_s = [one.began_s for one in self._in_flight if not one.is_flush]
        if began_s and (wait_s := began_s[-1] + LONGEST_WAIT_S - now_s) > 0:
            if self._creates.follow_reports:
                self.flush()
            self._propose_creates(are_planned=False)
            return wait_s
        if self._is_lingering(now_s):
            self._propose_creates(are_planned=False)
            return self._wait_for_work(self._lingering.end_s, now_s)
        is_leasing = any(one.has_leases for one in self._in_flight)
        leases = [] if is_leasing else self._plan(now_s)
        if leases or self._due_s <= now_s:
            self._begin(leases, now_s, plans_creates=not is_leasing)
            return LONGEST_WAIT_S if self._in_flight else 0.0
        self._propose_creates(are_planned=not is_leasing)
        return self._wait_for_work(self._due_s if is_leasing else min(self._due_s, self.planner.due_s), now_s)

    def _is_lingering(self, now_s: float) -> bool:
        if now_s >= self._lingering.end_s or self._creates.follow_reports:
            return False
        return _PATIENT.issuperset(self._waiting) and not self._are_outcomes_awaited()

    def flush(self) -> None:
        """Proposes the waiting commands at once. Call it before the node stops, so that each gets a result."""
        if self._waiting:
            self._begin([], self._clock.monotonic(), plans_creates=False).is_flush = True
        self._propose_creates(are_planned=False)

    def note_busy(self, stream_id: int) -> None:
        self.pacing.note_busy(stream_id, self._clock.monotonic())

    def leader_changed(self) -> None:
        for one in self._in_flight:
            one.is_measured = False

    def delay_ms(self) -> int:
        """Returns how far this node is behind with its workers, by its recent rounds and those in flight."""
        now_s = self._clock.monotonic()
        awaited_since_s = min([one.awaited_since_s for one in self._in_flight if one.is_measured], default=now_s)
        return max(self.load.delay_ms(now_s), int((now_s - awaited_since_s) * 1000))

    def _plan(self, now_s: float) -> list[Proposal]:
        planner, pacing = self.planner, self.pacing
        for one in (*self._unplanned.values(), *self._creates.proposals):
            planner.expect(one.command.create_many)
        self._unplanned.clear()
        return planner.plan_slots() + planner.plan(pacing.lease_limit(now_s), pacing.unpaced_limit, pacing.slowdown)

    def _begin(self, leases: list[Proposal], now_s: float, *, plans_creates: bool) -> _Round:
        waiting, self._waiting = self._waiting, {}
        self._lingering.end(now_s)
        if "renew" in waiting and (late_ms := grace_ms(self.delay_ms(), self._session_ttl_ms)):
            # A heartbeat that has waited for long does not list the leases that were granted meanwhile.
            for one in waiting["renew"]:
                one.command.renew.grant_timeout_ms += late_ms
        reports = [one for name in MERGED_AT_ONCE if name in waiting for one in self._merge(name, waiting[name])]
        awaited_since_s = min(self._waiting_since_s, self.planner.awaited_since_s if leases else now_s)
        self._in_flight.append(begun := _Round(now_s, awaited_since_s, len(reports) + len(leases), bool(leases)))
        self._waiting_since_s = self._due_s = math.inf
        for command, ops, on_result in reports:
            self._submit(command, ops, partial(self._on_result, begun, on_result), timeout_s=TIMEOUT_S)
        self._propose_creates(are_planned=plans_creates)
        for command, ops, on_result in leases:
            self._submit(command, ops, partial(self._on_leased, begun, on_result), timeout_s=TIMEOUT_S)
        return begun

    def _merge(self, operation: str, waiting: list[Proposal]) -> Iterator[Proposal]:
        return merge(operation, waiting, lambda one: self._submit(*one, timeout_s=TIMEOUT_S))

    def _propose_creates(self, *, are_planned: bool) -> None:
        if not self._creates.proposals:
            return
        creates, self._creates = self._creates, _Creates()
        for one in self._merge("create_many", creates.proposals):
            one.command.create_many.follows_reports = creates.follow_reports
            if not are_planned:
                self._unplanned[id(one.command)] = one
            self._submit(one.command, one.ops, partial(self._on_created, one), timeout_s=creates.timeout_s)

    def _on_created(self, creates: Proposal, result: Result) -> None:
        self._unplanned.pop(id(creates.command), None)
        creates.on_result(result)

    def _on_leased(self, own: _Round, on_result: Callable[[Result], None], result: Result) -> None:
        own.leasing_s[self._machine.applied_index] = self.pacing.entry_s
        self._on_result(own, on_result, result)

    def _on_result(self, own: _Round, on_result: Callable[[Result], None], result: Result) -> None:
        own.finished.append(partial(on_result, result))
        own.unfinished -= 1
        own.is_measured &= not isinstance(result, Rejected)
        if own.unfinished:
            return
        self._in_flight.remove(own)
        for finish in own.finished:
            finish()
        now_s, pacing, planner = self._clock.monotonic(), self.pacing, self.planner
        pacing.leases.note(planner.granted if own.has_leases else 0, sum(own.leasing_s.values()))
        if own.has_leases and self._lingering.may_follow(planner.granted, now_s) and not self._has_ready():
            self._lingering.begin(now_s)
        if own.is_measured:
            # Messages also wait for the event loop, once in each direction.
            ended_s = now_s + 2 * pacing.loop_lag_s
            pacing.note_round(ended_s - own.began_s)
            self.load.round_ended(ended_s - own.awaited_since_s, pacing.interval_ms, now_s)
        pacing.set_interval(
            now_s, has_backlog=planner.has_backlog(), is_full=planner.is_full, open_streams=planner.stream_count
        )

    def _has_ready(self) -> bool:
        """Whether an execution waits for a slot, a key or a limit, in a queue that has a worker on any node."""
        return any(map(self._machine.ready_by_queue.get, self._machine.served_queues()))
