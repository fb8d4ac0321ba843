"""Translates the cron expressions of Quartz and AWS EventBridge into the form that cron.py parses.

Only the translation is stored, because any node may have to evaluate it, including a node of an older release. An
expression that cron.py already accepts is never changed here, so its ticks stay the same.
"""

import re

from raftsched.model.errors import InvalidField

_WEEKDAYS = ("SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT")
_LONG_NAME = re.compile(
    r"\b(?:(?:sun|mon|tues|wednes|thurs|fri|satur)day|tues|thurs?|sept"
    r"|january|february|march|april|june|july|august|september|october|november|december)\b",
    re.IGNORECASE,
)
# Matches the numbers that mean weekdays. A number after / is a step, and a number after # counts weeks.
_WEEKDAY_NUMBER = re.compile(r"(?<![/#0-9])[0-9]+")
_ZONE_IN_FRONT = re.compile(r"(?:CRON_)?TZ ?= ?[\"']?([^\s\"';]+)", re.IGNORECASE)
_ZONE_BEHIND = re.compile(r" \(?(UTC|GMT|[A-Z][A-Za-z]+/[A-Z][\w/+-]+)\)?$")
_AWS_CALL = re.compile(r"(cron|at) ?\((.*)\)", re.IGNORECASE)
_YEAR = re.compile(r"[12][0-9]{3}\b")


def translate_dialect(expression: str) -> str:
    """Returns the equivalent expression of five or six fields. `expression` must have single spaces.

    Raises InvalidField, field "expression", for a form of another dialect that is ambiguous or has no translation.
    """
    text = _LONG_NAME.sub(lambda name: name[0][:3], expression).replace("–", "-")
    if zone := _ZONE_IN_FRONT.search(text) or _ZONE_BEHIND.search(text):
        raise _invalid(
            f"the time zone is not part of the expression; remove it and give --tz {zone[1]} (time_zone in the API)"
        )
    if call := _AWS_CALL.fullmatch(text):
        if call[1].lower() == "at":
            raise _invalid(f"at(…) is a single time; give --run-at {call[2]} (run_at in the API)")
        fields = call[2].split()
        if len(fields) != 6:
            raise _invalid("AWS's cron(…) has six fields: minute hour day month weekday year")
        return _without_year(fields, counts_from_one=True)
    fields = text.split()
    # A `?` in the third or fifth field identifies AWS's format, where these are the day of month and the day of week.
    # In a format with seconds first, they would be the hour and the month, where no dialect allows a `?`.
    is_aws = len(fields) == 6 and "?" in (fields[2], fields[4])
    ends_with_year = len(fields) in (6, 7) and _YEAR.match(fields[-1])
    if is_aws or ends_with_year or (len(fields) == 7 and fields[-1] in ("*", "?")):
        return _without_year(fields, counts_from_one="?" in (fields[-4], fields[-2]))
    return text


def weekday_ambiguity(expression: str) -> str:
    """Returns the reason to refuse an expression that may number its weekdays as Quartz does (1 = Sunday), else "".

    Spring and Kubernetes allow `?` too but number weekdays as cron does, so a `?` alone does not identify Quartz.
    """
    fields = expression.split()
    if len(fields) not in (5, 6) or fields[-3] != "?" or not _could_count_from_one(fields[-1]):
        return ""
    return f"day of week `{fields[-1]}` is ambiguous after a `?`: {_both_readings(fields[-1])}"


def _both_readings(weekdays: str) -> str:
    return f"write {_named(weekdays, sunday=0)} if 0 is Sunday, or {_named(weekdays, sunday=1)} if 1 is, as in Quartz"


def _without_year(fields: list[str], *, counts_from_one: bool) -> str:
    *others, weekdays, year = fields
    if year not in ("*", "?"):
        raise _invalid(
            f"the last field, `{year}`, is the year in Quartz and AWS; write * for it, "
            "and limit the years with --start and --end (start and end in the API)"
            if counts_from_one or len(fields) == 7
            else f"the last field, `{year}`, is a year; leave it out, and limit the years with --start and --end"
        )
    if counts_from_one and weekdays.upper() == "L":
        weekdays = "SAT"
    elif _could_count_from_one(weekdays):
        if not counts_from_one:
            raise _invalid(
                f"day of week `{weekdays}` is ambiguous in an expression with a year: {_both_readings(weekdays)}"
            )
        weekdays = _named(weekdays, sunday=1)
    elif counts_from_one and _WEEKDAY_NUMBER.search(weekdays):
        raise _invalid(f"day of week `{weekdays}`: Quartz and AWS count 1–7 from Sunday; write names, such as MON-FRI")
    return " ".join((*others, weekdays))


def _could_count_from_one(weekdays: str) -> bool:
    numbers = _WEEKDAY_NUMBER.findall(weekdays)
    return bool(numbers) and all(re.fullmatch("0?[1-7]", number) for number in numbers)


def _named(weekdays: str, *, sunday: int) -> str:
    return _WEEKDAY_NUMBER.sub(lambda number: _WEEKDAYS[(int(number[0]) - sunday) % 7], weekdays)


def _invalid(message: str) -> InvalidField:
    return InvalidField(message, field="expression")
