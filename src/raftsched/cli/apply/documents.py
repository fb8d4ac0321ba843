"""Reads TOML and YAML into tables, lists and scalars, and finds the line of a key.

YAML's own guesses at types are not used, since they turn `no` into false and `12:30` into 750. An unquoted scalar stays
text, and the field that it belongs to decides its type.
"""

import json
import re
import tomllib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Any

import yaml

from raftsched.cli.reading.text_files import decoded, has_undecoded, read_file, with_unix_line_ends, without_undecoded

# The keys and list positions that lead to a value.
Place = tuple[str | int, ...]

_MAX_FILE_MIB = 64
_MAX_DEPTH = 64
# Aliases can make a small file stand for billions of values.
_MAX_VALUES = 5_000_000
_TOML_LINE = re.compile(r"""^(\[[\w"'. -]+\]\s*$|[\w"'.-]+\s*=)""", re.MULTILINE)
_TOML_KEY = re.compile(r"""\s*(\[*)((?:[\w. \t-]|"[^"]*"|'[^']*')+)[]=]""")
_PASTED_BLANK = re.compile(r"(^|[:=]) *\u00a0|\u00a0=", re.MULTILINE)
_COMMENT = re.compile(r"""^\s*#.*|\s#[^"']*$""")
_QUOTE_HINT = "put a value in quotes if it begins with *, @, { or another sign, or holds ': '; indent with spaces"


class Unquoted(str):
    """A YAML scalar without quotes."""

    __slots__ = ()


class Unreadable(ValueError):
    """A file is not TOML or YAML. `line` is 0 if it is not known."""

    def __init__(self, message: str, line: int = 0) -> None:
        super().__init__(message)
        self.line = line


@dataclass(frozen=True, slots=True)
class Document:
    """A TOML file, or one document of a YAML file."""

    file: str
    content: Any
    lines: Callable[[], dict[Place, int]]

    def locate(self, place: Place) -> str:
        """The file and line of a value, or of the nearest table around it."""
        lines = self.lines()
        line = next((lines[place[:end]] for end in range(len(place), 0, -1) if place[:end] in lines), 0)
        return f"{self.file}:{line}" if line else self.file


def path_of(place: Place) -> str:
    """A place as people read it, such as `jobs."a.b".exclude[2]`."""
    return "".join(map(_step, place)).removeprefix(".")


def _step(key: str | int) -> str:
    if isinstance(key, int):
        return f"[{key}]"
    return "." + (key if re.fullmatch(r"[\w-]{1,200}", key) else json.dumps(key[:200], ensure_ascii=False))


def read_documents(file: Path) -> list[Document]:
    """The suffix tells the format; without a known suffix the content does. Raises Unreadable."""
    try:
        text = with_unix_line_ends(decoded(read_file(file, _MAX_FILE_MIB)))
    except ValueError as error:
        raise Unreadable(str(error)) from None
    suffix = file.suffix.lower()
    is_toml = suffix == ".toml" or (suffix not in (".yaml", ".yml", ".json") and _TOML_LINE.search(text))
    read = _toml if is_toml else _yaml
    try:
        documents = [Document(str(file), *found) for found in read(_legible(text)) if found[0]]
    except Unreadable as error:
        if pasted := _PASTED_BLANK.search(text):
            line = text.count("\n", 0, pasted.start()) + 1
            raise Unreadable(f"{error}. Line {line} has a no-break space; type a plain one", error.line) from None
        raise
    if not documents:
        raise Unreadable("the file is empty")
    return documents


def _legible(text: str) -> str:
    """Tolerates a legacy encoding in comments only."""
    for number, line in enumerate(text.split("\n") if has_undecoded(text) else (), 1):
        if has_undecoded(_COMMENT.sub("", line)):
            raise Unreadable("the line is not valid UTF-8; save the file as UTF-8", number)
    return without_undecoded(text)


def _toml(text: str) -> Iterator[tuple[Any, Callable[[], dict[Place, int]]]]:
    try:
        yield tomllib.loads(text), cache(partial(_toml_lines, text))
    except ValueError as error:
        line = re.search(r"at line (\d+)", str(error))
        hint = '; text and durations need straight quotes, as in "5m", and a key may appear only once'
        raise Unreadable(f"not TOML: {error}{hint}", int(line[1]) if line else 0) from None
    except RecursionError:
        raise Unreadable("the brackets are nested too deeply") from None


def _toml_lines(text: str) -> dict[Place, int]:
    """tomllib keeps no positions, so the keys at the starts of lines are read again."""
    lines: dict[Place, int] = {}
    table: Place = ()
    for number, line in enumerate(text.split("\n"), 1):
        if found := _TOML_KEY.match(line):
            key = tuple(part.strip("\"'") for part in re.findall(r"""[\w-]+|"[^"]*"|'[^']*'""", found[2]))
            table, place = (key, key) if found[1] else (table, table + key)
            for end in range(len(place)):
                lines.setdefault(place[: end + 1], number)
    return lines


def _yaml(text: str) -> Iterator[tuple[Any, Callable[[], dict[Place, int]]]]:
    events = yaml.parse(text, getattr(yaml, "CBaseLoader", yaml.BaseLoader))
    try:
        for event in events:
            if isinstance(event, yaml.DocumentStartEvent):
                builder = _Builder(events)
                yield builder.value(next(events), ()), builder.lines.copy
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 0
        raise Unreadable(f"not YAML: {error.problem}; {_QUOTE_HINT}", line) from None
    except yaml.YAMLError as error:
        raise Unreadable(f"not YAML: {' '.join(str(error).split())}") from None


class _Builder:
    """Builds one YAML document from the parser's events."""

    def __init__(self, events: Iterator[Any]) -> None:
        self.lines: dict[Place, int] = {}
        self._events = events
        # Each anchor's value, with its weight.
        self._anchors: dict[str, tuple[Any, int]] = {}
        self._weight = 0

    def value(self, event: Any, place: Place) -> Any:
        line, before = event.start_mark.line + 1, self._weight
        self.lines.setdefault(place, line)
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in self._anchors:
                raise Unreadable(f"no anchor &{event.anchor} comes before this alias; {_QUOTE_HINT}", line)
            value, weight = self._anchors[event.anchor]
            self._weight += weight
            if self._weight > _MAX_VALUES:
                raise Unreadable(f"the aliases stand for more than {_MAX_VALUES:,} values", line)
            return value
        if len(place) > _MAX_DEPTH:
            raise Unreadable(f"values are nested more than {_MAX_DEPTH} deep", line)
        if event.tag not in (None, "tag:yaml.org,2002:str"):
            raise Unreadable(f"the tag {event.tag} is not supported; remove it, or put the value in quotes", line)
        if isinstance(event, yaml.ScalarEvent):
            value = event.value if event.style or event.tag else Unquoted(event.value)
            # A long text weighs as much as many values.
            self._weight += len(value) // 32
        elif isinstance(event, yaml.SequenceStartEvent):
            value = [self.value(item, (*place, number)) for number, item in enumerate(self._children())]
        else:
            value = self._mapping(place)
        self._weight += 1
        if event.anchor:
            self._anchors[event.anchor] = value, self._weight - before
        return value

    def _children(self) -> Iterator[Any]:
        while not isinstance(event := next(self._events), yaml.CollectionEndEvent):
            yield event

    def _mapping(self, place: Place) -> dict[str, Any]:
        own: dict[str, Any] = {}
        merged: dict[str, Any] = {}
        for event in self._children():
            key, line = self.value(event, (*place, "")), event.start_mark.line + 1
            if not isinstance(key, str):
                raise Unreadable(f"a key must be text; {_QUOTE_HINT}", line)
            if key in own:
                raise Unreadable(f"the key {key[:60]!r} is already on line {self.lines[*place, key]}; remove one", line)
            self.lines[*place, key] = line
            value = self.value(next(self._events), (*place, key))
            if key != "<<" or not isinstance(key, Unquoted):
                own[str(key)] = value
                continue
            for source in value if isinstance(value, list) else [value]:
                if not isinstance(source, dict):
                    raise Unreadable("<< merges mappings only", line)
                merged = source | merged
        return merged | own
