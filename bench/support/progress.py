"""Tells how far a long preparation has come."""

import sys
import time

_EVERY_S = 20.0


class Progress:
    """Counts finished items, and prints the count and the recent rate to stderr a few times a minute."""

    def __init__(self, what: str, total: int) -> None:
        self._what, self._total = what, total
        self._done = self._told = 0
        self._began_s = self._told_s = time.monotonic()

    def add(self, count: int) -> None:
        self._done += count
        if (now_s := time.monotonic()) >= self._told_s + _EVERY_S:
            per_s, took_s = (self._done - self._told) / (now_s - self._told_s), now_s - self._began_s
            line = f"{self._done:,} of {self._total:,} {self._what} in {took_s:.0f} s, now {per_s:,.0f} a second"
            print(line, file=sys.stderr, flush=True)
            self._told, self._told_s = self._done, now_s
