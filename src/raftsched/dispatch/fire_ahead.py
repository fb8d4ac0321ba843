"""Picks due jobs to fire out of order, so that one tenant's backlog does not delay the others.

An *ordinary* Fire command takes the rows of the due index oldest first, whatever their tenant. If a million rows of one
lane (a subqueue of the ready queue) come first, every other lane would wait for them. While firing is behind, the fire
loop therefore uses this module to scan the due rows in repeated passes, oldest first, and fires the rows of lanes that
have few ready executions. The choice is local to this node; the state machine checks each row.

The scan skips two kinds of lanes, and leaves them to the ordinary Fire:

* A *backlogged* lane had at least FULL (24,000) ready executions when the scan reached it. It stays skipped even if it
  drops below that, because its later rows would otherwise fire before those already passed over. If it runs low while
  the ordinary Fire is idle, the scan restarts at the oldest row.
* A *dominant* lane has a large part of the rows that the ordinary Fire, while it is running, will take next. They will
  soon fire anyway, and picking them from among the other rows would cost more than firing all rows in order.

A pass begins about where the previous one ended, so a row can land behind the scan: a job is created with a past due
time, or a job that catches up gets its next tick. The ordinary Fire reaches such rows, but only at the workers' pace
while it is mostly idle. Each pass then begins with one read of the *rescan*, a second cursor that circles slowly
through the older rows. Newly due rows thus never wait for it to cross a backlog.
"""

from collections import Counter
from collections.abc import Sequence

import numpy as np

from raftsched.dispatch.ports import MachineViews
from raftsched.raft.ports import Clock
from raftsched.state.rules.due_index.due_lanes import DueLanes
from raftsched.state.scheduler.lanes import FULL
from raftsched.store.due import ranges

# The most rows that one slice scans, which takes about 10 ms.
SLICE_ROWS = 10_000
# The most rows that one slice picks.
CHUNK_ROWS = 2_000
# The least time from the start of one pass to the start of the next.
PASS_EVERY_S = 0.1
# A pass starts this long before the due time at which the previous one ended, because a job that was created since may
# have an earlier due time.
LOOK_BACK_MS = 1_000
# A backlogged lane *runs low* when its ready executions fall below this fraction of FULL. The restart that this causes
# is delayed by REST_PER_ROW_S for each row scanned so far, which limits restarts to 5 % of the time.
LOW_FRACTION, REST_PER_ROW_S = 0.25, 0.000_02
# The sample for finding dominant lanes is the FRONT_ROWS oldest rows of this node's shards, as far as they are due in
# the same second as the oldest row. A lane is dominant if it has at least DOMINANT_FRACTION of that sample.
DOMINANT_FRACTION, FRONT_ROWS = 0.125, 2_000
# `DueLanes.order_keys` share a flag if they differ by a multiple of this. Such a key's jobs merely fire in order.
_KEY_FLAGS = 1 << 22


class FireAhead:
    """The state of the scan. The fire loop calls `scan` while firing is behind, and `reset` once it has caught up.

    It is used only on the core thread. Invariant: `_dominant` is a subset of `_skipped`; the other skipped lanes are
    the backlogged ones.
    """

    def __init__(self, *, machine: MachineViews, clock: Clock) -> None:
        self._machine = machine
        self._clock = clock
        self.reset()

    def reset(self) -> None:
        """Forgets all state, so that the next pass starts at the oldest row.

        Also call it when this node's shards change.
        """
        # The lanes whose rows the scan leaves to the ordinary Fire.
        self._skipped: set[bytes] = set()
        # The order keys of skipped rows; see `DueLanes.keys_except`. Untouched pages take no memory.
        self._passed_keys = np.zeros(_KEY_FLAGS, np.bool_)
        # The lanes that are skipped only because they dominate the oldest rows.
        self._dominant: set[bytes] = set()
        # The position of the next row to scan, which is the same for all shards. It is None between passes.
        self._position: bytes | None = None
        # Whether the latest read found nothing to pick. The scan is then probably inside a backlog, and its next read
        # is as long as the slice allows.
        self._is_skipping = False
        # The time at which the latest pass began, or None after a reset. A pass covers only the rows due by then.
        self._began_ms: int | None = None
        # The monotonic time before which no new pass begins.
        self._next_pass_s = 0.0
        # The monotonic time before which a lane that runs low does not restart the scan.
        self._restart_not_before_s = self._clock.monotonic()
        # The position of the next row for the rescan.
        self._rescan_position = b""
        # The position of the latest pass's earliest pick that is followed by at most SLICE_ROWS skipped rows, and their
        # number. The next pass goes back to it, since a picked job's next tick may be overdue too.
        self._early_pick: bytes | None = None
        self._skipped_since_pick = 0
        # The keys that `scan` last returned, if their Fire fired only some of them. They are proposed again.
        self._retry_keys: list[bytes] = []

    @property
    def is_active(self) -> bool:
        """Whether a pass has begun since the last reset."""
        return self._began_ms is not None

    @property
    def is_scanning(self) -> bool:
        """Whether a pass is in progress."""
        return bool(self._position)

    @property
    def wait_s(self) -> float:
        """The seconds until `scan` has more work."""
        return 0.0 if self._position or self._retry_keys else max(0.0, self._next_pass_s - self._clock.monotonic())

    def backlogged_lanes_have(self, enough: int) -> bool:
        """Whether there are backlogged lanes, and each has at least `enough` ready executions.

        Dominant lanes do not count.
        """
        full = self._skipped - self._dominant
        return bool(full) and all(self._machine.ready_in(lane) >= enough for lane in full)

    def scan(self, shards: Sequence[int], now_ms: int, *, fire_runs: bool) -> list[bytes]:
        """Advances the scan by one bounded slice, and returns the keys of the due rows to fire now.

        `fire_runs` is False while the ordinary Fire is idle because the workers have enough ready executions.
        """
        if self._retry_keys:
            again, self._retry_keys = self._retry_keys, []
            return again
        if not self._position and self._clock.monotonic() >= self._next_pass_s:
            if not fire_runs and self._clock.monotonic() >= self._restart_not_before_s and self._has_low_lane():
                self.reset()
            self._update_dominant_lanes(shards if fire_runs else (), now_ms)
            passed_ms = self._began_ms
            self._begin(now_ms)
            if passed_ms is not None and not fire_runs and (behind := self._rescan(shards, passed_ms)):
                return behind
        picked: list[bytes] = []
        left = SLICE_ROWS
        # Each read seeks in every shard, so the slice ends before its reads get small.
        while self._position and left > 0 and 2 * len(picked) <= CHUNK_ROWS:
            room = CHUNK_ROWS - len(picked)
            limit = left if self._is_skipping else room
            scanned = self._machine.scan_due(shards, self._position, self._began_ms or 0, limit)
            found = self._pick(scanned)
            picked += found[:room]
            left -= limit
            self._restart_not_before_s += len(scanned.lanes) * REST_PER_ROW_S
            self._note_read(len(scanned.lanes), found)
            self._position = found[room][ranges.POSITION] if len(found) > room else scanned.following
            self._is_skipping = not found
        return picked

    def fired(self, asked: Sequence[bytes], count: int) -> None:
        """Records that `count` of the picked rows, `asked`, have fired."""
        if 0 < count < len(asked):
            # The command stopped early. All the keys are proposed again, and the state machine ignores those that have
            # fired.
            self._retry_keys = list(asked)

    def _rescan(self, shards: Sequence[int], until_ms: int) -> list[bytes]:
        scanned = self._machine.scan_due(shards, self._rescan_position, until_ms, SLICE_ROWS // 2)
        found = self._pick(scanned)
        if len(found) > CHUNK_ROWS:
            self._rescan_position = found[CHUNK_ROWS][ranges.POSITION]
        else:
            self._rescan_position = scanned.following or b""
        if not scanned.following:
            self._note_read(len(scanned.lanes), found)
        return found[:CHUNK_ROWS]

    def _has_low_lane(self) -> bool:
        return any(self._machine.ready_in(lane) < LOW_FRACTION * FULL for lane in self._skipped - self._dominant)

    def _note_read(self, rows: int, found: Sequence[bytes]) -> None:
        self._skipped_since_pick += rows - len(found)
        if self._early_pick is None or self._skipped_since_pick > SLICE_ROWS:
            self._early_pick = found[0][ranges.POSITION] if found else None
            self._skipped_since_pick = rows - len(found)

    def _update_dominant_lanes(self, shards: Sequence[int], now_ms: int) -> None:
        """Finds the dominant lanes before the first pass.

        Before a later pass, restarts the scan if one of them is no longer dominant, so that its skipped rows are
        picked.
        """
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
        """Returns the lanes that have at least DOMINANT_FRACTION of the rows sampled from the oldest due second."""
        oldest_ms = self._machine.next_due_ms(shards) or 0
        until_ms = min(now_ms, oldest_ms // 1_000 * 1_000 + 999)
        counts = Counter(self._machine.scan_due(shards, b"", until_ms, FRONT_ROWS).lanes)
        least = DOMINANT_FRACTION * counts.total()
        return {lane for lane, count in counts.items() if count >= least}

    def _begin(self, now_ms: int) -> None:
        self._next_pass_s = self._clock.monotonic() + PASS_EVERY_S
        from_ms = max(0, self._began_ms - LOOK_BACK_MS) if self._began_ms is not None else 0
        self._began_ms = now_ms
        position = ranges.position_at(from_ms)
        self._position, self._early_pick = min(position, self._early_pick or position), None

    def _pick(self, scanned: DueLanes) -> list[bytes]:
        lanes = set(scanned.lanes)
        self._skipped |= self._machine.full_lanes() & lanes
        return scanned.keys_except(self._skipped, self._passed_keys) if lanes else []
