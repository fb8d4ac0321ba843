"""Resolves the cron syntax that callers may write but that is never stored: `H`, `~`, `@every` and other dialects.

`H` means a number that is hashed from the job's name, so that jobs with the same expression do not all run at once. `H`
picks from the field's whole range, and `H(0-29)` from the given range. `H/15` means every 15, starting at a hashed
offset below 15, and `H(0-29)/10` combines both forms. The number is computed once, when the job is created. Days of the
month are picked from 1–28, which every month has. The random ranges of cronie and OpenBSD, `~` and `0~29`, are read as
`H` and `H(0-29)`.
"""

import re
from hashlib import blake2b

from raftsched.model import limits
from raftsched.model.cron import FIELDS, CronField, invalid_term, normalized, parse_number
from raftsched.model.cron_dialects import translate_dialect, weekday_ambiguity
from raftsched.model.durations import parse_duration_ms
from raftsched.model.errors import InvalidField

_HASHED = re.compile(r"h(?:\(([0-9]+|[a-z]{3})-([0-9]+|[a-z]{3})\))?(?:/([0-9]{1,4}))?", re.IGNORECASE)
# Matches only a standalone h, because "thu" and "@hourly" contain one too.
_HAS_HASHED = re.compile(r"(?<![a-z@])h(?![a-z])|~", re.IGNORECASE)
_RANDOM = re.compile(r"([0-9]+|[a-z]{3})?~([0-9]+|[a-z]{3})?(?:/([0-9]{1,4}))?", re.IGNORECASE)
_EVERY = re.compile(r"@every(?:\s(.*))?|rate ?\((.*)\)", re.IGNORECASE)
# The largest number that H may pick, for the fields where it is below the field's maximum.
_LAST_HASHED = {"day of month": 28, "day of week": 6}


def is_hashed(expression: str) -> bool:
    """Whether the expression's meaning depends on a job's name."""
    return bool(_HAS_HASHED.search(expression))


def resolve_expression(expression: str, seed: str) -> str:
    """Returns the expression as it is stored: with single spaces, translated, and with a number for each `H`.

    The same `seed` gives the same numbers. Raises InvalidField, field "expression", for a malformed `H` or a form of
    another dialect that has no translation. parse_cron checks the rest.
    """
    text = normalized(expression)
    if len(text) > limits.CRON_MAX_LENGTH:
        return text
    text = translate_dialect(text)
    if not is_hashed(text):
        return text
    parts = text.split(" ")
    if len(parts) not in (5, 6):
        return text
    return " ".join(
        ",".join(_number_for(which, term, seed) for term in part.split(","))
        for which, part in zip(FIELDS[-len(parts) :], parts, strict=True)
    )


def resolve_new_expression(expression: str, seed: str) -> str:
    """Like `resolve_expression`, for an expression that no job has yet. It also refuses ambiguous weekdays."""
    if reason := weekday_ambiguity(expression):
        raise InvalidField(reason, field="expression")
    return resolve_expression(expression, seed)


def every_ms(expression: str) -> int | None:
    """Returns the interval of `@every 1h30m` or of AWS's `rate(5 minutes)`, else None. Raises InvalidField."""
    match = _EVERY.fullmatch(expression.strip())
    if match is None:
        return None
    try:
        length_ms = parse_duration_ms(match[1] or match[2] or "")
    except ValueError as error:
        raise InvalidField(f"the interval {error}", field="expression") from None
    if not limits.INTERVAL_MIN_MS <= length_ms <= limits.INTERVAL_MAX_MS:
        raise InvalidField("@every takes 1 s to 10 years", field="expression")
    return length_ms


def _number_for(which: CronField, term: str, seed: str) -> str:
    match = _HASHED.fullmatch(term) or _RANDOM.fullmatch(term)
    if match is None:
        # The term does not ask for a hashed or random value, so it stays as it is. If it is malformed, parse_cron
        # refuses it later.
        return term
    first_text, last_text, step_text = match.groups()
    first, last = which.low, _LAST_HASHED.get(which.title, which.high)
    if first_text:
        first = parse_number(which, term, first_text.lower())
    if last_text:
        last = parse_number(which, term, last_text.lower())
    if last < first:
        raise invalid_term(which, term, "the range ends before it begins")
    count = last - first + 1
    if not step_text:
        return str(first + _hash(which, seed) % count)
    step = int(step_text)
    if not 1 <= step <= count:
        raise invalid_term(which, term, f"a step is 1–{count} here")
    return f"{first + _hash(which, seed) % step}-{last}/{step}"


def _hash(which: CronField, seed: str) -> int:
    # The name of the cron field is hashed with the seed. Otherwise all fields would get the same hash, and the chosen
    # minute and hour would be correlated.
    return int.from_bytes(blake2b(f"{which.title}/{seed}".encode(), digest_size=8).digest(), "big")
