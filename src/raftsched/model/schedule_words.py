"""Describes schedules in English. The text is generated from the parsed expression, so it agrees with the ticks."""

from collections.abc import Callable, Collection, Sequence
from functools import lru_cache
from itertools import groupby

from raftsched.model.cron import CronExpression, parse_cron
from raftsched.model.durations import format_duration
from raftsched.model.phrases import WEEKDAYS, listed, moment, time_of_day
from raftsched.model.recurrence import CronSchedule, Exclusion, days_of_interval

_MONTHS = (
    *("January", "February", "March", "April", "May", "June"),
    *("July", "August", "September", "October", "November", "December"),
)
# Up to this many times of day are listed individually.
_MAX_LISTED_TIMES = 4


def cron_words(schedule: CronSchedule) -> str:
    """Returns, for example, "at 02:30 on Monday to Friday (Europe/Berlin)"."""
    parts = [", and ".join(map(expression_words, schedule.expressions)) + f" ({schedule.time_zone})"]
    if schedule.every_days > 1:
        parts[0] = parts[0].replace("every day", f"every {schedule.every_days} days")
    for text in schedule.exclude:
        days = Exclusion(text).takes_whole_days and _days(parse_cron(text))
        parts.append(f"except {days or expression_words(text)}")
    for use in schedule.calendars:
        parts.append(f"{'moved to the next open day by' if use.moves else 'except in'} the calendar {use.name}")
    return ", ".join(parts + _bounds(schedule.start_ms, schedule.end_ms, schedule.time_zone))


def interval_words(every_ms: int, end_ms: int | None) -> str:
    """Returns, for example, "every 1h30m"."""
    return ", ".join([f"every {format_duration(every_ms)}", *_bounds(None, end_ms, "UTC")])


def _bounds(start_ms: int | None, end_ms: int | None, time_zone: str) -> list[str]:
    return [f"{word} {moment(at_ms, time_zone)}" for word, at_ms in (("from", start_ms), ("until", end_ms)) if at_ms]


@lru_cache(maxsize=4_096)
def expression_words(text: str) -> str:
    if count := days_of_interval(text):
        return f"every {f'{count} days' if count > 1 else 'day'} at the local time of its start"
    cron = parse_cron(text)
    if len(cron.hours) * len(cron.seconds_of_hour) <= _MAX_LISTED_TIMES:
        times = listed(time_of_day(hour * 3600 + second) for hour in cron.hours for second in cron.seconds_of_hour)
        days = _days(cron)
        return f"at {times} {days}" if days.startswith("on") else f"at {times} every day {days}".rstrip()
    return f"{_frequency(cron)} {_days(cron)}".rstrip()


def _frequency(cron: CronExpression) -> str:
    seconds = sorted({second % 60 for second in cron.seconds_of_hour})
    minutes = sorted({second // 60 for second in cron.seconds_of_hour})
    if seconds == [0]:
        words = _every(minutes, 60, "minute")
        if not words and (hourly := _every(cron.hours, 24, "hour")):
            return hourly if minutes == [0] else f"{hourly} at {_numbered(minutes, 'minute')}"
        words = words or f"every hour at {_numbered(minutes, 'minute')}"
    else:
        words = _every(seconds, 60, "second") or f"every minute at {_numbered(seconds, 'second')}"
        if len(minutes) < 60:
            words += f" during {_numbered(minutes, 'minute')} of the hour"
    if len(cron.hours) == 24:
        return words
    periods = (
        (time_of_day(run[0] * 3600 + cron.seconds_of_hour[0]), time_of_day(run[-1] * 3600 + cron.seconds_of_hour[-1]))
        for run in _runs(cron.hours)
    )
    if len(cron.seconds_of_hour) == 1:
        return listed(
            f"at {first}" if first == last else f"every hour from {first} to {last}" for first, last in periods
        )
    return f"{words} {listed(f'from {first} to {last}' for first, last in periods)}"


def _every(numbers: Sequence[int], size: int, unit: str) -> str:
    """Returns a phrase such as "every 5 minutes", or "" if the numbers are not evenly spaced from 0.

    The spacing must continue into the next cycle: the minutes */7 do not qualify, because 56 is followed by 0.
    """
    step = size // len(numbers)
    if len(numbers) == 1 or list(numbers) != list(range(0, size, step)):
        return ""
    return f"every {unit}" if step == 1 else f"every {step} {unit}s"


def _days(cron: CronExpression) -> str:
    """Describes the days that the expression matches; empty if it matches every day of the year."""
    dates = [f"the {_ranges(cron.days, _ordinal)}"] if cron.days else []
    dates += [f"the weekday nearest the {_ordinal(day)}" for day in sorted(cron.nearest_weekdays)]
    dates += ["the last day"] * cron.last_day + ["the last weekday"] * cron.last_weekday_of_month
    # The week begins on Monday, so that a weekend stays together.
    week = {day or 7 for day in cron.weekdays}
    word = "or" if cron.both_days and len(cron.days) < 31 else "and"
    weekdays = [_ranges(week, lambda day: WEEKDAYS[day % 7], word)] if week else []
    weekdays += [f"the {_ordinal(nth)} {WEEKDAYS[day]} of the month" for day, nth in sorted(cron.nth_weekdays)]
    weekdays += [f"the last {WEEKDAYS[day]} of the month" for day in sorted(cron.last_weekdays)]
    by_date = f"on {listed(dates)} of the month" if len(cron.days) < 31 else ""
    by_weekday = f"on {listed(weekdays, word)}" if len(week) < 7 else ""
    if by_date and by_weekday:
        words = f"{by_date} {'if it falls' if cron.both_days else 'and also'} {by_weekday}"
    else:
        words = by_date + by_weekday if cron.both_days else ""
    if len(cron.months) == len(_MONTHS):
        return words
    months = _ranges(cron.months, lambda month: _MONTHS[month - 1])
    return words.removesuffix("the month") + months if words and words == by_date else f"{words} in {months}".lstrip()


def _numbered(numbers: Collection[int], unit: str) -> str:
    return f"{unit}{'s' if len(numbers) > 1 else ''} {_ranges(numbers, str)}"


def _ranges(numbers: Collection[int], name: Callable[[int], str], word: str = "and") -> str:
    parts: list[str] = []
    for run in _runs(numbers):
        parts += [f"{name(run[0])} to {name(run[-1])}"] if len(run) > 2 else map(name, run)
    return listed(parts, word)


def _runs(numbers: Collection[int]) -> list[list[int]]:
    groups = groupby(enumerate(sorted(numbers)), lambda pair: pair[1] - pair[0])
    return [[number for _, number in group] for _, group in groups]


def _ordinal(number: int) -> str:
    return f"{number}{'th' if 11 <= number <= 13 else {1: 'st', 2: 'nd', 3: 'rd'}.get(number % 10, 'th')}"
