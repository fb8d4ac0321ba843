"""Formats SDK values for output: as one JSON document for programs, or as tables and name-value lines for people.

JSON keys are those of the API. Times are ISO 8601 in UTC; durations are whole milliseconds under `<field>_ms`.
"""

import base64
import dataclasses
import json
import sys
from collections.abc import Iterable, Sequence
from datetime import UTC, date, datetime, timedelta
from enum import Enum
from typing import Any

import click
from rich.console import Console
from rich.text import Text

from raftsched.cli.printing.tables import table_lines
from raftsched.client.messages.trailers import without_trailer
from raftsched.common.escapes import escape_controls, escape_json_controls
from raftsched.model.durations import format_duration

_STATE_STYLES = {
    "SUCCEEDED": "green",
    "DONE": "green",
    "SERVING": "green",
    "RUNNING": "cyan",
    "LEASED": "cyan",
    "ACTIVE": "cyan",
    "FAILED": "yellow",
    "TIMED_OUT": "yellow",
    "SNOOZED": "yellow",
    "DRAINING": "yellow",
    "RETRYING": "yellow",
    "NO_WORKER": "red",
    "ABSENT": "red",
    "NO_QUORUM": "red",
    "DIVERGED": "red",
    "RESULT_LOST": "red",
    "DEAD_LETTER": "red",
    "UPSTREAM_FAILED": "red",
    "CANCELLED": "dim",
}


def to_json_value(value: Any) -> Any:
    """Converts an SDK value to JSON-compatible types.

    Times become ISO 8601 in UTC, and a duration field becomes milliseconds under `<field>_ms`. A bytes field becomes
    two keys: `<field>` with its text, or null if it is not UTF-8, and `<field>_base64`.
    """
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        result: dict[str, Any] = {}
        for field in dataclasses.fields(value):
            item = getattr(value, field.name)
            if isinstance(item, bytes):
                result[field.name] = _text_or_none(item)
                result[f"{field.name}_base64"] = base64.b64encode(item).decode()
            elif isinstance(item, timedelta) or (item is None and "timedelta" in str(field.type)):
                result[f"{field.name}_ms"] = None if item is None else duration_ms(item)
            else:
                result[field.name] = to_json_value(item)
        return result
    if isinstance(value, Enum):
        return value.value
    if isinstance(value, datetime):
        return value.astimezone(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, dict):
        return {str(key): to_json_value(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [to_json_value(item) for item in value]
    return value


def print_json(value: Any) -> None:
    """Prints `value` as one indented JSON document on standard output."""
    text = json.dumps(to_json_value(value), indent=2, ensure_ascii=False)
    click.echo(escape_json_controls(text))


def console() -> Console:
    """Returns a rich Console for standard output that does not wrap long lines."""
    return Console(highlight=False, soft_wrap=True)


def print_table(columns: Sequence[str], rows: Iterable[Sequence[Any]], *, empty: str, title: str = "") -> None:
    """Prints a table, or `empty` if there are no rows. If the terminal is too narrow, times are abbreviated."""
    values = list(rows)
    if not values:
        click.echo(empty)
        return
    output = console()
    lines = table_lines(columns, [[cell(value) for value in row] for row in values])
    if output.is_terminal and any(line.cell_len > output.width for line in lines):
        lines = table_lines(columns, [[_short_cell(value) for value in row] for row in values], output)
    if title:
        output.print(Text(title, style="italic"))
    output.print(Text("\n").join(lines))


def print_facts(facts: Iterable[tuple[str, Any]]) -> None:
    """Prints one aligned "name  value" line for each pair. Pairs with an empty value are omitted."""
    given = [(name, cell(value)) for name, value in facts if value not in (None, "", (), {})]
    indent = max((len(name) for name, _ in given), default=0) + 2
    output = console()
    for name, value in given:
        parts = value.wrap(output, max(output.width - indent, 20)) if output.is_terminal else value.split()
        for number, part in enumerate(parts):
            line = Text.assemble((("" if number else name).ljust(indent), "bold"), part)
            line.rstrip()
            output.print(line)


def cell(value: Any) -> Text:
    """Formats a value for a table: times in the local zone, durations with units, and states in colour.

    The text is never interpreted as rich markup.
    """
    if isinstance(value, Text):
        return value
    if value is None:
        return Text("-", style="dim")
    if isinstance(value, Enum):
        return Text(str(value.value), style=_STATE_STYLES.get(str(value.value), ""))
    return Text(escape_controls(_plain_text(value)).expandtabs())


def _short_cell(value: Any) -> Text:
    if not isinstance(value, datetime):
        return cell(value)
    local = value.astimezone()
    return Text(local.strftime("%H:%M:%S" if local.date() == date.today() else "%Y-%m-%d %H:%M:%S"))


def _plain_text(value: Any) -> str:
    if isinstance(value, datetime):
        return local_time(value)
    if isinstance(value, timedelta):
        return format_duration(duration_ms(value))
    if isinstance(value, dict):
        return ", ".join(f"{key}={item}" for key, item in sorted(value.items()))
    if isinstance(value, list | tuple):
        return ", ".join(str(item) for item in value)
    if isinstance(value, bytes):
        text = _text_or_none(without_trailer(value))
        return f"{len(value)} bytes that are not text" if text is None else text
    return str(value)


def local_time(moment: datetime) -> str:
    """Formats a time in this machine's zone, with milliseconds only if it has a fraction of a second."""
    local = moment.astimezone()
    fraction = f".{local.microsecond // 1000:03d}" if local.microsecond else ""
    return local.strftime(f"%Y-%m-%d %H:%M:%S{fraction} %Z")


def duration_ms(value: timedelta) -> int:
    """Converts a duration to whole milliseconds, rounding down."""
    return value // timedelta(milliseconds=1)


def shortened(text: str, limit: int = 80) -> str:
    """Collapses a text to one line for a table cell. It is truncated to `limit` on a terminal, but not in a pipe."""
    line = " ".join(text.split())
    return line if len(line) <= limit or not sys.stdout.isatty() else line[: limit - 1] + "…"


def _text_or_none(value: bytes) -> str | None:
    try:
        return value.decode()
    except UnicodeDecodeError:
        return None
