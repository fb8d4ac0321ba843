"""Keeps a flood of similar events out of a log: the first few are logged, and one line sums up the rest."""

import asyncio
from collections.abc import Callable

PERIOD_S = 10.0
# Events of one kind that are logged in each period.
IN_FULL = 20
# All kinds together log so many events beyond their first. A traceback costs as much as fifty executions.
REPEATS_IN_FULL = 60
# Further kinds in a period count as OTHERS.
MAX_KINDS = 100
OTHERS = "other kinds"


class Repeats:
    """Lives on an event loop. `sum_up` gets a kind, the number of its events that were left out, and the last one."""

    def __init__(self, sum_up: Callable[[str, int, str], None]) -> None:
        self._sum_up = sum_up
        self._counts: dict[str, int] = {}
        self._repeats = 0
        # By kind: the number of events that were left out, and the last of them.
        self._left_out: dict[str, tuple[int, str]] = {}
        self._timer: asyncio.TimerHandle | None = None

    def admits(self, kind: str, text: str) -> bool:
        """Counts an event, and tells whether to log it."""
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(PERIOD_S, self.end_period)
        if kind not in self._counts and len(self._counts) >= MAX_KINDS:
            kind = OTHERS
        count = self._counts[kind] = self._counts.get(kind, 0) + 1
        if count == 1 or (count <= IN_FULL and self._repeats < REPEATS_IN_FULL):
            self._repeats += count > 1
            return True
        self._left_out[kind] = self._left_out.get(kind, (0, ""))[0] + 1, text
        return False

    def end_period(self) -> None:
        """Sums up the events that were left out. Call it before closing."""
        if self._timer is not None:
            self._timer.cancel()
        left_out = self._left_out
        self._counts, self._repeats, self._left_out, self._timer = {}, 0, {}, None
        for kind, (count, text) in left_out.items():
            self._sum_up(kind, count, text.partition("\n")[0][:200])
