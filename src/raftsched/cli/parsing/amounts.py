"""Parses durations and whole numbers. Command-line options and `apply` files share these parsers."""

import re

from raftsched.cli.parsing.input_warnings import Warn, warn
from raftsched.model.durations import month_warning, parse_duration_ms

_COUNT = re.compile(r"[+-]?\d+(?:_\d+)*")
_GROUPED = re.compile(r"[0-9]{1,3}(?:[,.'’ \u00a0\u202f][0-9]{3})+")
_MAX_COUNT_LENGTH = 40


def read_duration_ms(text: str, warn: Warn = warn) -> int:
    """Parses a duration, and warns if a capital M may have been meant as months. Raises ValueError."""
    duration_ms = parse_duration_ms(text)
    if warning := month_warning(text):
        warn(warning)
    return duration_ms


def read_count(value: object, least: int = 0, most: int | None = None) -> int:
    """Parses a whole number from `least` to `most`, given as text or as a value from a file. Raises ValueError."""
    text = str(value).strip()
    wanted = (
        f"must be a whole number, {least} or more" if most is None else f"must be a whole number, {least} to {most}"
    )
    if len(text) > _MAX_COUNT_LENGTH or not _COUNT.fullmatch(text):
        advice = "; write it without separators" if _GROUPED.fullmatch(text) else ""
        raise ValueError(f"{wanted}, not {text[:_MAX_COUNT_LENGTH]!r}{advice}")
    count = int(text)
    if count < least or (most is not None and count > most):
        raise ValueError(f"{wanted}, not {count}")
    return count
