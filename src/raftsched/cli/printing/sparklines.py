"""Draws a series of numbers as a small bar chart in one line of text."""

import sys
from collections.abc import Sequence

_BLOCKS, _ASCII = "▁▂▃▄▅▆▇█", "_.-=+*%#"


def sparkline(values: Sequence[float | None]) -> str:
    """Returns one character for each value, on a scale from 0 to the largest. None leaves a gap."""
    bars = _BLOCKS if "utf" in (sys.stdout.encoding or "").lower() else _ASCII
    top = max((value for value in values if value), default=1)
    return "".join(" " if value is None else bars[round(value / top * (len(bars) - 1))] for value in values)
