"""Serves all of a node's workers and single creates in rounds.

A command costs about as much as a hundred executions, however small it is. So a *round* proposes everything that has
arrived since the last round as one command for each operation (merging.py), followed by the leases for the workers'
credit (lease_planner.py). These commands share a log entry, unless they exceed its size.

The next round begins when this one has been applied. As in a group commit, an idle node therefore starts a round at
once, and rounds grow with the load. Every round takes all reports and heartbeats, but a bounded number of leases, so a
node that is behind hands out less work, and stays in touch with its workers.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from raftsched.dispatch.lease_planner import LeasePlanner
from raftsched.dispatch.load import FEW_STREAMS, Load, grace_ms
from raftsched.dispatch.merging import MERGED_AT_ONCE, as_create_many, merge
from raftsched.dispatch.pending import BULKY_BYTES
from raftsched.dispatch.ports import Clock, MachineViews, Proposal, Submit
from raftsched.internal.v1 import command_pb2
from raftsched.state.commands.create_many import is_single
from raftsched.state.results import Rejected, Result
from raftsched.store.id_columns import unpack_ids

# A round waits at most this long for the previous one, which may have been lost in a change of leader. Together with a
# worker's own batching, this must stay below REPORT_GRACE_MS (state/commands/run_timeouts.py).
LONGEST_WAIT_S = 0.25
# The worker protocol promises a response within 5 s.
TIMEOUT_S = 5.0 - LONGEST_WAIT_S
# Rounds begin at least this fraction of the exchange interval apart, up to the longest gap. Otherwise their fixed cost
# would use up all the time that is left.
GAP_FRACTION = 0.35
LONGEST_GAP_S = 0.05
# The longest gap while creates arrive. Unlike a worker, a sender does nothing while it waits.
LONGEST_SEND_GAP_S = 0.02
# A gap gains nothing if few reports arrive in it. So it is at most this long for each report of the previous round.
GAP_PER_REPORT_S = 0.002
# Heartbeats alone are in no hurry. For them, each stream adds this much to the gap, up to a part of the session's TTL.
HEARTBEAT_GAP_PER_STREAM_S = 0.0005
HEARTBEAT_GAP_FRACTION = 0.02
# On a busy node without a backlog, a success waits for others for this fraction of its handler's run time or of the
# exchange interval, up to the longest deferral. Whoever waits for that job is therefore delayed only in proportion.
DEFERRAL_FRACTION = 0.25
LONGEST_DEFERRAL_S = 0.1
# Reports that are due this soon join a round that begins anyway.
EARLY_S = 0.005
# The operations that may have a large payload or result.
_MAY_BE_BULKY = ("ack", "create_jobs", "spawn_children")


@dataclass(slots=True, eq=False)
class _Round:
    # The time since which any worker, and one that uses exchanges, has waited for this round.
    awaited_since_s: float
    paced_since_s: float
    # The number of its commands that lack a result.
    unfinished: int
    has_leases: bool
    # The callbacks of the other commands. They run when the round ends, so that each worker gets a single message.
    finished: list[Callable[[], None]] = field(default_factory=list)
    # False if the round's duration says nothing about the load, because the cluster lacked a leader or a quorum.
    is_measured: bool = True


class Rounds:
    """Collects the commands, and begins the rounds. Only the core thread changes it.

    `_waiting` needs no bound of its own, because each stream and the API limit their commands in flight.

    Invariant: at most one round in flight has leases, so each plan sees the effects of all earlier ones.
    """

    def __init__(self, *, machine: MachineViews, submit: Submit, clock: Clock, session_ttl_ms: int) -> None:
        self._machine = machine
        self._submit = submit
        self._clock = clock
        self._session_ttl_ms = session_ttl_ms
        self.load = Load()
        self.planner = LeasePlanner(machine=machine, submit=submit, clock=clock)
        # The commands for the next round by operation. No list is empty.
        self._waiting: dict[str, list[Proposal]] = {}
        # When the first of them arrived that cannot be deferred; infinite if there is none.
        self._waiting_since_s = math.inf
        # When the waiting commands of workers must be proposed. Creates and leases may overtake them until then.
        self._reports_due_s = math.inf
        # When the last of the waiting creates times out.
        self._creates_deadline_s = -math.inf
        self._in_flight: list[_Round] = []
        # When the latest round began, and when `poll` last ran.
        self._began_s = self._polled_s = -math.inf
        # The bound on the gap that follows from the contents of the latest round.
        self._longest_gap_s = 0.0
        # Whether a worker's message, or one with only a heartbeat, must wake the core thread. If not, the thread will
        # call `poll` in time anyway. The event loop reads both.
        self.wakes_for_work = self.wakes_for_heartbeats = True

    def add(self, proposal: Proposal, timeout_s: float = TIMEOUT_S) -> bool:
        """Keeps a command for the next round. Returns False if rounds do not carry it.

        A round's creates get the longest of their timeouts, and all other commands get TIMEOUT_S.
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
        if operation == "create_many":
            self._expect(proposal)
            self._creates_deadline_s = max(self._creates_deadline_s, self._clock.monotonic() + timeout_s)
        if command.session and self._machine.has_leases_of(command):
            # The restriction to one session would change nothing, and would keep the command from being merged.
            command.session = 0
        deferral_s = self._deferral_s(operation, command)
        if operation != "create_many":
            self._reports_due_s = min(self._reports_due_s, self._clock.monotonic() + deferral_s)
        if not deferral_s:
            # Unless it has woken the core thread, the command may have been in its inbox since the last poll.
            arrived_s = self._clock.monotonic() if self.wakes_for_work else self._polled_s
            self._waiting_since_s = min(self._waiting_since_s, arrived_s)
        self._waiting.setdefault(operation, []).append(proposal)
        return True

    def _expect(self, creates: Proposal) -> None:
        self.planner.expect(creates.command.create_many)
        self.load.note_creates(creates.ops, self._clock.monotonic())

    def _deferral_s(self, operation: str, command: command_pb2.Command) -> float:
        """Returns how long a command may wait for others to share its round."""
        if operation == "renew":
            gap_s = (self.planner.stream_count - FEW_STREAMS) * HEARTBEAT_GAP_PER_STREAM_S
            gap_s = max(gap_s, LONGEST_DEFERRAL_S if self.load.interval_ms else 0.0)
            return min(gap_s, self._session_ttl_ms / 1000 * HEARTBEAT_GAP_FRACTION, LONGEST_WAIT_S)
        if operation not in ("ack", "started") or not self.load.interval_ms or self._has_ready():
            return 0.0
        blocks = command.ack.blocks[:]
        if not all(block.token in self.planner.unhurried_tokens for block in blocks):
            # Until its success is stored, the execution counts as running. A send with its job key could be skipped.
            return 0.0
        run_ms = [
            ended_ms - started_ms
            for block in blocks
            for started_ms, ended_ms in zip(unpack_ids(block.started_ms), unpack_ids(block.ended_ms), strict=False)
        ]
        longest_ms = max(min(run_ms, default=math.inf), self.load.interval_ms)
        return min(longest_ms / 1000 * DEFERRAL_FRACTION, LONGEST_DEFERRAL_S)

    def _has_ready(self) -> bool:
        """Whether any execution is ready, and so may be waiting for the slot or the limit that a report frees."""
        return self._machine.total_ready > 0

    def entry_applied(self) -> float | None:
        """Like `poll`, but leaves a round that is due to the next poll, so that it has the calls in the inbox."""
        if self._waiting_since_s < math.inf or self._in_flight or self.planner.may_have_work:
            return 0.0
        return self.poll()

    def poll(self) -> float | None:
        """Begins a round if one is due. Returns the seconds until the next call, or None to wait for an entry."""
        now_s = self._polled_s = self._clock.monotonic()
        self.wakes_for_work = self.wakes_for_heartbeats = False
        if (wait_s := self._began_s + self._gap_s() - now_s) > 0:
            return wait_s
        is_leasing = any(one.has_leases for one in self._in_flight)
        leases = [] if is_leasing else self.planner.plan_slots() + self.planner.plan(self.load.unpaced_limit)
        due_s = self._reports_due_s
        if leases or min(due_s, self._waiting_since_s) <= now_s:
            self._begin(leases, now_s, takes_reports=due_s <= now_s + EARLY_S or self._has_ready())
            return self._gap_s()
        self.wakes_for_work, self.wakes_for_heartbeats = True, not self._waiting
        due_s = due_s if is_leasing else min(due_s, self.planner.due_s)
        return None if due_s == math.inf else max(0.0, due_s - now_s)

    def flush(self) -> None:
        """Proposes the waiting commands at once. Call it before the node stops, so that each gets a result."""
        if self._waiting:
            self._begin([], self._clock.monotonic(), takes_reports=True)

    def note_busy(self, stream_id: int) -> None:
        self.load.note_busy(stream_id, self._clock.monotonic())

    def leader_changed(self) -> None:
        for one in self._in_flight:
            one.is_measured = False

    def delay_ms(self) -> int:
        """Returns how far this node is behind with its workers, by its recent rounds and those in flight."""
        now_s = self._clock.monotonic()
        awaited_since_s = min([one.awaited_since_s for one in self._in_flight if one.is_measured], default=now_s)
        return max(self.load.delay_ms(now_s), int((now_s - awaited_since_s) * 1000))

    def _gap_s(self) -> float:
        """Returns the least time from the beginning of the latest round to the next."""
        if self._in_flight:
            return LONGEST_WAIT_S
        return min(self.load.interval_ms / 1000 * GAP_FRACTION, self._longest_gap_s)

    def _begin(self, leases: list[Proposal], now_s: float, *, takes_reports: bool) -> None:
        waiting = {one: self._waiting.pop(one) for one in [*self._waiting] if takes_reports or one == "create_many"}
        if takes_reports:
            self._reports_due_s = math.inf
        longest_s = LONGEST_SEND_GAP_S if self.load.creates_per_s >= 1 else LONGEST_GAP_S
        self._longest_gap_s = min(sum(map(len, waiting.values())) * GAP_PER_REPORT_S, longest_s)
        if "renew" in waiting and (late_ms := grace_ms(self.delay_ms(), self._session_ttl_ms)):
            # A heartbeat that has waited for long does not list the leases that were granted meanwhile.
            for one in waiting["renew"]:
                one.command.renew.grant_timeout_ms += late_ms
        proposals = [
            merged
            for operation in MERGED_AT_ONCE
            if operation in waiting
            for merged in merge(operation, waiting[operation], lambda one: self._submit(*one, timeout_s=TIMEOUT_S))
        ]
        awaited_since_s = min(self._waiting_since_s, self.planner.awaited_since_s if leases else now_s)
        paced_since_s = self.planner.paced_since_s if leases else now_s
        begun = _Round(awaited_since_s, paced_since_s, len(proposals) + len(leases), bool(leases))
        self._in_flight.append(begun)
        self._began_s, self._waiting_since_s = now_s, math.inf
        for command, ops, on_result in proposals + leases:
            timeout_s = self._creates_deadline_s - now_s if command.HasField("create_many") else TIMEOUT_S
            self._submit(command, ops, partial(self._on_result, begun, on_result), timeout_s=timeout_s)
        self._creates_deadline_s = -math.inf

    def _on_result(self, own: _Round, on_result: Callable[[Result], None], result: Result) -> None:
        own.finished.append(partial(on_result, result))
        own.unfinished -= 1
        own.is_measured &= not isinstance(result, Rejected)
        if own.unfinished:
            return
        self._in_flight.remove(own)
        for finish in own.finished:
            finish()
        now_s = self._clock.monotonic()
        self.load.set_interval(now_s, has_backlog=self.planner.has_backlog(), exclusive_s=self.planner.exclusive_s)
        if own.is_measured:
            self.load.round_ended(now_s - own.awaited_since_s, now_s - own.paced_since_s, now_s)
