# Generated from the .proto files by proto/generate.py. DO NOT EDIT!
from enum import StrEnum


class ScheduleMarkKind(StrEnum):
    """How a clock change, a calendar or an exclusion affects a schedule's ticks.

    * CLOCK_CHANGE: Clocks change, and every tick keeps its local time.
    * GAP_SHIFTED: Clocks go forward over a tick, which fires right after the gap.
    * GAP_SKIPPED: Clocks go forward over a tick, which does not fire.
    * FOLD_ONCE: Clocks go back over a tick, which fires once.
    * FOLD_TWICE: Clocks go back over a tick, which fires both times.
    * CALENDAR_MOVED: A calendar moves ticks.
    * CALENDAR_EXCLUDED: A calendar excludes ticks.
    * EXCLUDED: Ticks are removed by an exclude expression.
    """

    __module__ = "raftsched.client.types.forecasts"

    UNSPECIFIED = "UNSPECIFIED"
    CLOCK_CHANGE = "CLOCK_CHANGE"
    GAP_SHIFTED = "GAP_SHIFTED"
    GAP_SKIPPED = "GAP_SKIPPED"
    FOLD_ONCE = "FOLD_ONCE"
    FOLD_TWICE = "FOLD_TWICE"
    CALENDAR_MOVED = "CALENDAR_MOVED"
    CALENDAR_EXCLUDED = "CALENDAR_EXCLUDED"
    EXCLUDED = "EXCLUDED"
