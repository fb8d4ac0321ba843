"""Proposes the commands that only the leader proposes.

* LeaderStarted gives workers a grace period to reconnect before their sessions may expire. It follows an election, and
  a time for which the leader was frozen.
* Tick processes the sessions and other deadlines that have expired. It is unrelated to the ticks of schedules.
* AssignShards distributes the shards of the due index among the nodes.

This module also drives the loops for cron ticks, retention, old dead letters and the sweep. A deposed leader may
propose the same commands, which the state machine tolerates. It runs on the core thread.
"""

import logging
from collections.abc import Mapping, Sequence
from typing import Protocol

from raftsched.dispatch.dead_letter_loop import DeadLetterLoop, DeadLetterViews
from raftsched.dispatch.ports import Submit
from raftsched.dispatch.reclaim_loop import ReclaimLoop, ReclaimViews
from raftsched.dispatch.sweep_loop import SweepLoop, SweepViews
from raftsched.dispatch.tick_loop import TickLoop, TickViews
from raftsched.internal.v1 import command_pb2
from raftsched.model import circuit_settings
from raftsched.model.retention import RetentionSettings
from raftsched.model.zones import TZDATA, ZoneData
from raftsched.raft.ports import Clock
from raftsched.state.commands.deadlines import NONE_DEFERRED, Deferred
from raftsched.state.results import Rejected, Result

logger = logging.getLogger(__name__)

TICK_LIMIT = 1_000
TICK_RETRY_S = 0.02
# LeaderStarted is rejected if too many commands are waiting. It is then proposed again after this time.
ANNOUNCE_AGAIN_S = 0.05
# The shard assignment and the tick tables are reviewed by the first poll that comes REVIEW_EVERY_S after the last
# review. An idle node asks for a poll after REVIEW_AT_LEAST_EVERY_S.
REVIEW_EVERY_S = 0.5
REVIEW_AT_LEAST_EVERY_S = 1.0
NEVER_S = float("-inf")
DEFAULT_RETENTION = RetentionSettings()


class LeaderViews(TickViews, ReclaimViews, DeadLetterViews, SweepViews, Protocol):
    """The parts of the state machine that the leader's loops read."""


class LeaderDuties:
    """Call `lead` when this node wins an election or was frozen as leader, and then `poll` for as long as it leads.

    It is used only on the core thread. Invariant: nothing else is proposed until this term's LeaderStarted is applied.
    """

    def __init__(
        self,
        *,
        node_id: int,
        machine: LeaderViews,
        submit: Submit,
        clock: Clock,
        session_grace_ms: int,
        zones: ZoneData = TZDATA,
        retention: RetentionSettings = DEFAULT_RETENTION,
    ) -> None:
        self._node_id = node_id
        self._machine = machine
        self._submit = submit
        self._clock = clock
        self._session_grace_ms = session_grace_ms
        # The term that this node leads, or last led.
        self._term = 0
        # Whether the LeaderStarted of `_term` has been applied.
        self._started = False
        # When to propose LeaderStarted again. None while it is in flight, and once it is applied.
        self._announce_at_s: float | None = None
        # Whether a Tick is in flight. That command expires deadlines; it is unrelated to the cron ticks of `_ticks`.
        self._tick_in_flight = False
        # The monotonic time before which no further Tick is proposed.
        self._tick_not_before_s = 0.0
        self._ticks = TickLoop(machine=machine, submit=submit, clock=clock, on_result=self.review_now, zones=zones)
        self._reclaim = ReclaimLoop(machine=machine, submit=submit, clock=clock, settings=retention)
        self._dead_letters = DeadLetterLoop(
            machine=machine, submit=submit, clock=clock, max_age_ms=retention.dead_letter_max_age_ms
        )
        self._sweep = SweepLoop(machine=machine, submit=submit, clock=clock)
        # Whether an AssignShards is in flight.
        self._assigning = False
        # When the shards and tick tables were last reviewed. NEVER_S makes the next poll review them.
        self._reviewed_s = NEVER_S
        # The earliest deadline, as of the applied index and the settings in `_read_at`.
        self._deadline_ms: int | None = None
        self._read_at = -1, 0, NONE_DEFERRED

    def lead(self, term: int) -> None:
        """Starts leading in `term`, and proposes LeaderStarted."""
        self._term = term
        self._started = False
        self.review_now()
        self._announce()

    def _announce(self) -> None:
        term = self._term
        self._announce_at_s = None
        started = command_pb2.LeaderStarted(node=self._node_id, term=term, session_grace_ms=self._session_grace_ms)
        started.circuit_settings.CopyFrom(circuit_settings.CURRENT)

        def on_result(result: Result) -> None:
            if term != self._term:
                return
            if isinstance(result, Rejected):
                self._announce_at_s = self._clock.monotonic() + ANNOUNCE_AGAIN_S
            else:
                self._started = True

        self._submit(command_pb2.Command(leader_started=started), 1, on_result, timeout_s=3600.0)

    def poll(
        self,
        live_nodes: Mapping[int, int],
        grace_ms: int = 0,
        deferred: Deferred = NONE_DEFERRED,
        *,
        is_overloaded: bool = False,
        is_short_of_space: bool = False,
    ) -> float | None:
        """Proposes the commands that are due. Returns the seconds until the next call, or None to wait for a result.

        `live_nodes` has each node that the leader is in contact with, and the number of executions that its workers can
        take. Sessions and run timeouts expire `grace_ms` late. `is_overloaded` is about this node (load.py), and
        `is_short_of_space` about the size budget and all disks.
        """
        now_s = self._clock.monotonic()
        if not self._started:
            # No session may expire before LeaderStarted has given workers their grace period.
            if self._announce_at_s is not None and now_s >= self._announce_at_s:
                self._announce()
            return None if self._announce_at_s is None else max(0.0, self._announce_at_s - now_s)
        if now_s - self._reviewed_s >= REVIEW_EVERY_S:
            self._reviewed_s = now_s
            self._ticks.poll()
            self._assign_shards(live_nodes)
        waits = [
            self._reviewed_s + REVIEW_AT_LEAST_EVERY_S - now_s,
            self._expire(now_s, grace_ms, deferred),
            self._reclaim.poll(now_s, is_overloaded=is_overloaded, is_short_of_space=is_short_of_space),
            self._dead_letters.poll(now_s),
            self._sweep.poll(now_s),
        ]
        return min(wait for wait in waits if wait is not None)

    def review_now(self) -> None:
        """Makes the next poll review shards and schedules. Call it when nodes, workers or schedules have changed."""
        self._reviewed_s = NEVER_S

    def _expire(self, now_s: float, grace_ms: int, deferred: Deferred) -> float | None:
        if self._tick_in_flight:
            return None
        if self._read_at != (self._machine.applied_index, grace_ms, deferred):
            self._read_at = self._machine.applied_index, grace_ms, deferred
            self._deadline_ms = self._machine.next_deadline_ms(grace_ms, deferred)
        deadline_ms = self._deadline_ms
        if deadline_ms is None:
            return None
        now_ms = max(self._clock.wall_ms(), self._machine.now_ms)
        wait_s = max((deadline_ms - now_ms) / 1000, self._tick_not_before_s - now_s)
        if wait_s > 0:
            return wait_s
        self._tick_in_flight = True
        self._tick_not_before_s = now_s + TICK_RETRY_S
        tick = command_pb2.Tick(
            limit=TICK_LIMIT,
            grace_ms=grace_ms,
            defers_backfills=deferred.backfills,
            defers_run_timeouts=deferred.run_timeouts,
        )
        self._submit(command_pb2.Command(tick=tick), TICK_LIMIT, self._on_ticked)
        return None

    def _on_ticked(self, _result: Result) -> None:
        self._tick_in_flight = False

    def _assign_shards(self, live_nodes: Mapping[int, int]) -> None:
        owners = self._machine.shard_owners
        wanted = assign_shards(owners, live_nodes)
        if self._assigning or wanted == owners or not worth_moving(owners, wanted, live_nodes):
            return
        self._assigning = True
        logger.info("reassigning shards", extra={"owners": wanted, "credits": dict(live_nodes)})
        assign = command_pb2.AssignShards(owners=wanted)
        self._submit(command_pb2.Command(assign_shards=assign), 1, self._on_assigned)

    def _on_assigned(self, _result: Result) -> None:
        self._assigning = False


def assign_shards(owners: Sequence[int], credits_by_node: Mapping[int, int]) -> tuple[int, ...]:
    """Returns the new owner of each shard, in proportion to the nodes' worker credit, moving as few shards as possible.

    A worker's *credit* is the number of executions that it asks for. The owner of a shard fires its due jobs, and its
    workers get the first chance to lease them.

    `owners` has the current owners, with 0 for none. `credits_by_node` has the workers' credit at every live node. A
    node without workers gets no shard while another node has workers; if none has, all live nodes get equal parts.
    Without a live node, the owners stay. A shard moves only if its owner is dead or has more than its quota.
    """
    if not credits_by_node:
        return tuple(owners)
    quota = _shard_quotas(len(owners), credits_by_node)
    result = list(owners)
    unowned: list[int] = []
    left = dict(quota)
    for shard, owner in enumerate(owners):
        if left.get(owner, 0) > 0:
            left[owner] -= 1
        else:
            unowned.append(shard)
    takers = [node for node in sorted(left) for _ in range(left[node])]
    for shard, node in zip(unowned, takers, strict=True):
        result[shard] = node
    return tuple(result)


def worth_moving(owners: Sequence[int], wanted: Sequence[int], live_nodes: Mapping[int, int]) -> bool:
    """Whether the assignment `wanted` differs enough from `owners` to be proposed.

    It does if an owner is dead or is to lose all its shards, or if at least an eighth of all shards would move. Credits
    change constantly, and following every change would cost more than the better balance gains.
    """
    # An owner that is to lose all its shards is usually dead, draining or without workers, so its shards must move at
    # once.
    if set(owners) - set(wanted) or any(owner not in live_nodes for owner in owners):
        return True
    moved = sum(1 for old, new in zip(owners, wanted, strict=True) if old != new)
    return moved * 8 >= len(owners)


def _shard_quotas(shards: int, credits_by_node: Mapping[int, int]) -> dict[int, int]:
    """Returns the number of shards for each node, by the largest remainder method. Ties go to the lower node id."""
    total = sum(credits_by_node.values())
    weights = dict(credits_by_node) if total else dict.fromkeys(credits_by_node, 1)
    total = total or len(weights)
    quota = {node: shards * weight // total for node, weight in weights.items()}
    by_remainder = sorted(weights, key=lambda node: (-(shards * weights[node] % total), node))
    for node in by_remainder[: shards - sum(quota.values())]:
        quota[node] += 1
    return quota
