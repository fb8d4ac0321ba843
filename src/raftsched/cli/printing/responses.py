"""Prints a command's response: as one JSON document with --json, and otherwise as text."""

import sys
from collections.abc import Callable, Iterable, Sequence
from itertools import islice
from typing import TypeVar

import click

from raftsched.cli.connection import Connection
from raftsched.cli.printing.output import print_json, print_table

T = TypeVar("T")
Show = Callable[[Sequence[T]], None]


def print_response(connection: Connection, response: object, text: str | Callable[[], None]) -> None:
    """Prints `response` as JSON if --json is set. Otherwise prints `text`, or calls it if it is a function."""
    if connection.as_json:
        print_json(response)
    elif isinstance(text, str):
        click.echo(text)
    else:
        text()


def print_list(
    connection: Connection, key: str, items: Iterable[T], limit: int, show: Show[T], advice: str = "--limit"
) -> None:
    """Prints the first `limit` items, and says whether there are more. `key` names the list in the JSON document."""
    found = list(islice(items, min(limit + 1, sys.maxsize)))
    shown, more = found[:limit], len(found) > limit
    print_response(connection, {key: shown, "more": more}, lambda: show(shown))
    if more and not connection.as_json:
        print_more(limit, advice)


def print_more(limit: int, advice: str) -> None:
    click.echo(f"there are more than {limit}: see {advice}")


def table(columns: Sequence[str], row: Callable[[T], Sequence[object]], *, empty: str) -> Show[T]:
    """Returns a function for `print_list` that prints the items as a table, or prints `empty` if there are none."""
    return lambda items: print_table(columns, map(row, items), empty=empty)
