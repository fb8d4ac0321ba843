"""Parsers and click parameter types for simple values: durations, zones, addresses, paths and keywords.

DURATION converts to milliseconds.
"""

import os
import re
import time
from collections.abc import Callable
from enum import StrEnum
from pathlib import Path
from typing import Any, TypeVar, cast
from zoneinfo import ZoneInfo

import click

from raftsched.cli.parsing.amounts import read_count, read_duration_ms
from raftsched.model import zones
from raftsched.model.errors import InvalidField

T = TypeVar("T")

_SYNONYMS = {"warn": "warning", "err": "error", "canceled": "cancelled"}
_LOCALTIME = Path("/etc/localtime")
_HOST = re.compile(r"(?:\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9]([A-Za-z0-9_.-]*[A-Za-z0-9])?)\Z")


def parse_zone(name: str) -> ZoneInfo:
    """Reads the name of an IANA time zone, in any case. Raises ValueError."""
    spelled = name.strip().lower().replace(" ", "_")
    if spelled == "factory":
        raise ValueError("`Factory` is not a time zone but the placeholder of a machine without one; write UTC")
    try:
        return zones.zone(next((known for known in zones.zone_names() if known.lower() == spelled), name))
    except InvalidField as error:
        raise ValueError(error.message) from None


def parse_address(text: str) -> str:
    """Validates and normalizes HOST:PORT, where an IPv6 host is in brackets. Raises ValueError."""
    if re.search(r":[0-9]+[,; ]+[^,; ]", text):
        raise ValueError(f"{text!r} holds several addresses; give each HOST:PORT by itself")
    if "://" in text:
        raise ValueError(f"{text!r} is a URL; write only HOST:PORT")
    host, colon, port = text.strip().rpartition(":")
    if not colon or not _HOST.match(host):
        raise ValueError(f"{text!r} is not HOST:PORT (an IPv6 address goes in brackets)")
    if not port.isascii() or not port.isdigit() or not 1 <= int(port) <= 65_535:
        raise ValueError(f"{text!r} has no port from 1 to 65535")
    return f"{host}:{int(port)}"


def parse_peer(text: str) -> tuple[int, str]:
    """Parses ID=HOST:PORT. Raises ValueError."""
    number, equals, address = text.partition("=")
    if not equals or not number.isascii() or not number.isdigit() or int(number) < 1:
        raise ValueError(f"{text!r} is not ID=HOST:PORT, such as 2=10.0.0.2:7100")
    return int(number), parse_address(address)


def parse_pair(text: str) -> tuple[str, str]:
    """Parses KEY=VALUE. Raises ValueError."""
    key, equals, value = text.partition("=")
    if not equals or not key:
        raise ValueError(f"{text!r} is not KEY=VALUE")
    return key, value


def parse_non_empty(text: str) -> str:
    """Refuses empty text, which usually comes from a shell variable that was not set. Raises ValueError."""
    if not text:
        raise ValueError("the value must not be empty; leave the option out instead")
    return text


def normalize_keyword(text: str) -> str:
    """Normalizes a keyword: lower case, underscores for hyphens, and synonyms such as "warn" for "warning"."""
    word = text.strip().lower().replace("-", "_")
    return _SYNONYMS.get(word, word)


def home_path(text: str, directory: Path = Path()) -> Path:
    """Expands ~ and $VARIABLE in a path, and resolves it relative to `directory`. Raises ValueError."""
    # If the path exists as written, it is not expanded. Earlier releases did not expand paths, so a node may have its
    # data in a directory that is literally named ~, and must still find it.
    if os.path.exists(directory / text):
        return directory / text
    expanded = os.path.expanduser(os.path.expandvars(text))
    if expanded.startswith("~") or "$" in expanded:
        # The text is not quoted, because it may be a password that was given in place of its file.
        raise ValueError("the path names an unknown user or variable; write the full path")
    return directory / expanded


class HomePath(click.Path):
    """A click path type that expands ~ and $VARIABLE.

    The shell does not expand the ~ in --data=~/x, and systemd does not expand it in an environment variable.
    """

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        try:
            return super().convert(home_path(os.fspath(value)), param, ctx)
        except ValueError as error:
            self.fail(str(error), param, ctx)


class WholeNumber(click.IntRange):
    """A click type for an integer within bounds. Help pages and errors call it a "number"."""

    name = "number"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        try:
            return read_count(value, int(self.min or 0), None if self.max is None else int(self.max))
        except ValueError as error:
            self.fail(str(error), param, ctx)


class Keyword(click.Choice):  # type: ignore[type-arg]  # Choice is not generic in click 8.1.
    """A click choice that ignores case, and accepts hyphens and underscores interchangeably."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        spellings = {choice.replace("-", "_"): choice for choice in self.choices}
        return super().convert(spellings.get(normalize_keyword(str(value)), value), param, ctx)


class ListOption(click.Option):
    """A repeatable option whose environment variable separates the values by blanks or commas."""

    def value_from_envvar(self, ctx: click.Context) -> list[str] | None:
        if not (value := self.resolve_envvar_value(ctx)):
            return None
        # The import is lazy, because it loads protobuf, which `raftsched --help` does not need.
        from raftsched.client.transport.addresses import split_addresses

        return split_addresses(value) or None


def enum_choice(kind: type[StrEnum]) -> Keyword:
    """Returns a choice of the enum's members in lower case, without UNSPECIFIED."""
    return Keyword([member.lower() for member in kind if member != "UNSPECIFIED"])


def click_type(parse: Callable[[str], T], name: str) -> Callable[[Any], T]:
    """Wraps a parser as a click type, so that the message of its ValueError is shown as the usage error."""

    def convert(value: Any) -> T:
        if not isinstance(value, str):
            return cast(T, value)
        try:
            return parse(value)
        except ValueError as error:
            raise click.BadParameter(str(error)) from None

    convert.__name__ = name
    return convert


NON_EMPTY = click_type(parse_non_empty, "text")
DURATION = click_type(read_duration_ms, "duration")
ADDRESS = click_type(parse_address, "host:port")
PEER = click_type(parse_peer, "id=host:port")
PAIR = click_type(parse_pair, "key=value")
ZONE = click_type(parse_zone, "zone")


def wall_clock_ms() -> int:
    """Returns this machine's time in milliseconds since the epoch."""
    return time.time_ns() // 1_000_000


def local_zone_name() -> str:
    """Returns this machine's time zone as cron sees it: $TZ, else the target of /etc/localtime, else UTC.

    Raises UsageError if /etc/localtime is a copy rather than a symlink, as in some containers, since the zone's name is
    then unknown.
    """
    place = _LOCALTIME.resolve()
    for name in (os.environ.get("TZ", "").lstrip(":"), str(place).partition("/zoneinfo/")[2]):
        if name in zones.zone_names():
            return name
    if place.exists():
        raise click.UsageError(f"{_LOCALTIME} does not reveal the name of this machine's time zone: give --tz")
    return "UTC"
