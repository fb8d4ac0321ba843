"""Chooses rows to fire ahead of older ones, so that one tenant's backlog does not hold up the others.

Fire takes due rows oldest first, whoever owns them. When a million rows of one lane of the ready queue come before
others', this pump looks past them. Pass after pass it goes through the due rows, oldest first, and picks those of lanes
with few ready executions. A lane with plenty is left to Fire from then on, so that within a lane the oldest always goes
first. If such a lane runs dry while Fire rests, the passes begin anew with the oldest row. Choices are this node's
alone; the state machine checks each row.

A lane with a good share of the oldest rows is left to Fire too, for as long as Fire runs and that share lasts. Picking
its rows from between the others would cost more than firing them all. Runs on the core thread.
"""

import heapq
from collections import Counter
from collections.abc import Sequence

from raftsched.dispatch.ports import Clock, MachineViews
from raftsched.state.scheduler.lanes import FULL
from raftsched.store import keys

# Rows looked at in one step: some 10 ms.
STEP_ROWS = 10_000
# Rows looked at, and picked, at once.
CHUNK_ROWS = 2_000
# The fixed cost of a look, in rows.
READ_COST_ROWS = 20
# The time from one pass's start to the next.
PASS_EVERY_S = 0.1
# A pass starts so much earlier than the last one did: a job that was created late may be due at an earlier time.
LOOK_BACK_MS = 1_000
# A lane runs dry below this share of FULL. New passes wait so long for each row looked at, so they take 5 % of
# the time.
LOW_FRACTION, REST_PER_ROW_S = 0.25, 0.000_02
# Fire feeds a lane that has this share of the oldest rows. So many are looked at in each shard.
DOMINANT_FRACTION, FRONT_ROWS = 0.125, 32


class FireAhead:
    """`scanned` while Fire is behind, `reset` when it is not. `is_scanning` says whether a pass is under way."""

    def __init__(self, *, machine: MachineViews, clock: Clock) -> None:
        self._machine = machine
        self._clock = clock
        self.reset()

    def reset(self) -> None:
        """Starts the next pass at the oldest row. Call it when nothing is behind, or when the shards have changed."""
        # Lanes that are left to Fire.
        self._skipped: set[bytes] = set()
        # The lanes that are left to Fire only because it feeds them.
        self._dominant: set[bytes] = set()
        # (second, key of the first row not looked at), by shard.
        self._heads: list[tuple[int, bytes]] = []
        # A pass covers only the rows that were due when it began, and skips the shards that had none.
        self._began_ms: int | None = None
        self._next_pass_s = 0.0
        self._restart_not_before_s = self._clock.monotonic()
        self._retry_keys: list[bytes] = []

    @property
    def is_active(self) -> bool:
        """Whether a pass has begun since the last reset."""
        return self._began_ms is not None

    @property
    def is_scanning(self) -> bool:
        return bool(self._heads)

    @property
    def wait_s(self) -> float:
        """The time until there is more to look at."""
        return 0.0 if self._heads or self._retry_keys else max(0.0, self._next_pass_s - self._clock.monotonic())

    def backlogged_lanes_have(self, enough: int) -> bool:
        """Whether so much of every lane that is left to Fire is ready already. A fed lane can wait for a pass."""
        full = self._skipped - self._dominant
        return bool(full) and all(self._machine.ready_in(lane) >= enough for lane in full)

    def scanned(self, shards: Sequence[int], now_ms: int, *, fire_runs: bool) -> list[bytes]:
        """The keys to fire now, from one bounded step of a pass over the rows due at `now_ms` or a little earlier."""
        if self._retry_keys:
            again, self._retry_keys = self._retry_keys, []
            return again
        if not self._heads and self._clock.monotonic() >= self._next_pass_s:
            if not fire_runs and self._clock.monotonic() >= self._restart_not_before_s and self._has_low_lane():
                self.reset()
            self._update_dominant_lanes(shards if fire_runs else (), now_ms)
            self._begin(shards, now_ms)
        began_ms = self._began_ms or 0
        picked: list[bytes] = []
        left = STEP_ROWS
        while self._heads and left > 0 and len(picked) < CHUNK_ROWS:
            _, start = heapq.heappop(self._heads)
            # Up to the end of the second in which another shard has something due.
            until_ms = min(began_ms, self._heads[0][0] * 1_000 + 999) if self._heads else began_ms
            scanned = self._machine.scan_due(start, until_ms, CHUNK_ROWS - len(picked))
            picked += self._pick(scanned.keys, scanned.lanes)
            left -= len(scanned.keys) + READ_COST_ROWS
            self._restart_not_before_s += len(scanned.keys) * REST_PER_ROW_S
            if scanned.following is not None:
                self._push(scanned.following, began_ms)
        return picked

    def fired(self, asked: Sequence[bytes], count: int) -> None:
        """Notes that so many of the picked rows have fired."""
        if 0 < count < len(asked):
            # One command may not fire them all. The next one passes over the rows that have fired.
            self._retry_keys = list(asked)

    def _has_low_lane(self) -> bool:
        return any(self._machine.ready_in(lane) < LOW_FRACTION * FULL for lane in self._skipped - self._dominant)

    def _update_dominant_lanes(self, shards: Sequence[int], now_ms: int) -> None:
        """Finds the fed lanes before the first pass. Once any of them runs short, passes begin anew without them."""
        if not self.is_active:
            self._dominant = {
                lane for lane in self._dominant_lanes(shards, now_ms) if self._machine.ready_in(lane) < FULL
            }
            self._skipped = set(self._dominant)
            return
        self._dominant = {lane for lane in self._dominant if self._machine.ready_in(lane) < FULL}
        if self._dominant and not self._dominant <= self._dominant_lanes(shards, now_ms):
            self.reset()

    def _dominant_lanes(self, shards: Sequence[int], now_ms: int) -> set[bytes]:
        """The lanes with a good share of the oldest second's first rows."""
        oldest_ms = self._machine.next_due_ms(shards) or 0
        until_ms = min(now_ms, oldest_ms // 1_000 * 1_000 + 999)
        samples = [self._machine.scan_due(keys.due_from(shard, 0), until_ms, FRONT_ROWS) for shard in shards]
        counts = Counter(lane for scanned in samples for lane in scanned.lanes)
        least = DOMINANT_FRACTION * counts.total()
        return {lane for lane, count in counts.items() if count >= least}

    def _begin(self, shards: Sequence[int], now_ms: int) -> None:
        self._next_pass_s = self._clock.monotonic() + PASS_EVERY_S
        from_ms = max(0, self._began_ms - LOOK_BACK_MS) if self._began_ms is not None else 0
        self._began_ms = now_ms
        for shard in shards:
            scanned = self._machine.scan_due(keys.due_from(shard, from_ms), now_ms, 0)
            if scanned.following is not None:
                self._push(scanned.following, now_ms)

    def _push(self, key: bytes, until_ms: int) -> None:
        due_ms = keys.due_ms_of(key)
        if due_ms <= until_ms:
            heapq.heappush(self._heads, (due_ms // 1_000, key))

    def _pick(self, due_keys: Sequence[bytes], lanes: Sequence[bytes]) -> list[bytes]:
        wanted = set()
        for lane in set(lanes) - self._skipped:
            if self._machine.ready_in(lane) >= FULL:
                self._skipped.add(lane)
            else:
                wanted.add(lane)
        return [key for key, lane in zip(due_keys, lanes, strict=True) if lane in wanted] if wanted else []
