"""Runs a command's search, which may take long: it shows the progress and the early matches, and stops at Ctrl-C."""

import sys
import time
from collections.abc import Callable, Iterator, Mapping
from itertools import islice
from typing import Any, Self, TypeVar

import click

from raftsched.cli.connection import Connection
from raftsched.cli.printing.responses import Show, print_list, print_more
from raftsched.client import SyncClient
from raftsched.model.limits import PAGE_SIZE_MAX

T = TypeVar("T")

_PROGRESS_AFTER_S = 0.5
# Each table of early matches has its own header, so they are collected for this long.
_MATCHES_EVERY_S = 2.0


class ProgressLine:
    """Shows a long search's progress on a terminal. As a context manager, it erases the line at the end."""

    def __init__(self, connection: Connection) -> None:
        self._is_wanted = sys.stderr.isatty() and not connection.as_json
        self._from_s = time.monotonic() + _PROGRESS_AFTER_S
        # The text on the terminal; empty if there is none.
        self.text = ""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.erase()

    def show(self, fraction: float) -> None:
        if self._is_wanted and time.monotonic() >= self._from_s:
            self.text = f"searching: {fraction:4.0%}; Ctrl-C stops"
            click.echo(f"\r{self.text}", err=True, nl=False)

    def erase(self) -> None:
        if self.text:
            click.echo(f"\r{' ' * len(self.text)}\r", err=True, nl=False)
            self.text = ""


def print_matches(
    connection: Connection,
    key: str,
    search: Callable[[SyncClient], Callable[..., Iterator[T]]],
    arguments: Mapping[str, Any],
    limit: int,
    show: Show[T],
    advice: str = "--limit",
) -> None:
    """Like `print_list`, for the items of the client's method that `search` returns.

    A search that matches once goes on to the end. So a terminal gets the matches while the search runs, and Ctrl-C
    prints those found so far.
    """
    waiting: list[T] = []
    printed, next_s = 0, 0.0

    # The client calls this on its own thread, while this one waits for the page.
    def on_progress(fraction: float) -> None:
        nonlocal printed, next_s
        if waiting and line.text and sys.stdout.isatty() and time.monotonic() >= next_s:
            line.erase()
            show(waiting)
            printed, next_s = printed + len(waiting), time.monotonic() + _MATCHES_EVERY_S
            waiting.clear()
        line.show(fraction)

    options = {"linearizable": True, "payload_previews": True, "on_progress": on_progress, **arguments}
    if "name_contains" in options:
        # In a list, --search also matches the names of workflow steps.
        options["search_steps"] = True
    try:
        with ProgressLine(connection) as line, connection.client() as client:
            found = search(client)(page_size=min(limit + 1, PAGE_SIZE_MAX), **options)
            # One more than `limit` shows whether there are more.
            for item in islice(found, min(limit + 1, sys.maxsize)):
                waiting.append(item)
    except KeyboardInterrupt:
        if waiting and not connection.as_json:
            show(waiting[: limit - printed])
        raise
    if not printed:
        print_list(connection, key, waiting, limit, show, advice)
        return
    if rest := waiting[: limit - printed]:
        show(rest)
    if printed + len(waiting) > limit:
        print_more(limit, advice)
