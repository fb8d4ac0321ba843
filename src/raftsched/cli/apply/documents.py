"""Detects whether a file is JSON, TOML or YAML, and parses it into dicts, lists and scalars for `manifest.py`."""

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any, NamedTuple

from raftsched.cli.apply import json_reader, toml_reader, yaml_reader
from raftsched.cli.apply.outline import (
    KeyPath,
    Outline,
    ParseError,
    check_bounds,
    check_undecoded,
    line_of,
    refuse_fence,
)
from raftsched.cli.parsing.input_warnings import warn
from raftsched.cli.parsing.text_files import (
    has_undecoded,
    read_file,
    with_unix_line_ends,
    without_undecoded,
)
from raftsched.common.saved_text import decode_text

_MAX_FILE_MIB = 64
_PASTED_BLANK = re.compile(r"(^|[:=]) *\u00a0|\u00a0=", re.MULTILINE)
_UNDECODED_LINE = re.compile(r"^([^\n\udc80-\udcff]*+)[\udc80-\udcff].*", re.MULTILINE)


class Format(NamedTuple):
    """The two functions of a format's reader.

    `outline` yields the keys and line number of each value, without parsing the values. `documents` parses the text.
    """

    outline: Callable[[str], Outline]
    documents: Callable[[str], Iterator[Any]]


JSON = Format(json_reader.outline, json_reader.documents)
TOML = Format(toml_reader.outline, toml_reader.documents)
YAML = Format(yaml_reader.outline, yaml_reader.documents)
_FORMATS = {".json": JSON, ".jsonc": JSON, ".toml": TOML, ".yaml": YAML, ".yml": YAML}


@dataclass(frozen=True)
class Document:
    """A parsed JSON or TOML file, or one document of a YAML file. `number` counts a file's documents from 0."""

    file: str
    text: str
    format: Format
    number: int
    content: Any

    @cached_property
    def as_written(self) -> Any:
        """The content, in which the scalar of each key is the string that spells it. Only TOML's reader types them."""
        return toml_reader.as_written(self.text) if self.format is TOML else self.content

    def locate(self, key_path: KeyPath) -> str:
        """Returns "file:line" for the value at `key_path`, such as ("jobs", "nightly", "cron").

        If the value is missing, the line is that of its nearest enclosing table.
        """
        line = line_of(self.format.outline(self.text), self.number, key_path)
        return f"{self.file}:{line}" if line else self.file


def read_documents(file: Path) -> list[Document]:
    """Reads and parses a file, and returns its non-empty documents. Raises ParseError.

    The suffix selects the format. If the suffix is unknown, the format is guessed from the content.
    """
    text = _text(file)
    try:
        documents = _documents(file, _decode_comments(text))
    except ParseError as error:
        if pasted := _PASTED_BLANK.search(text):
            line = text.count("\n", 0, pasted.start()) + 1
            raise ParseError(f"{error}. Line {line} has a no-break space; type a plain one", error.line) from None
        raise
    if not documents:
        raise ParseError("the file is empty")
    return documents


def _text(file: Path) -> str:
    try:
        content = read_file(file, _MAX_FILE_MIB)
    except ValueError as error:
        raise ParseError(str(error)) from None
    check_undecoded(content, lambda text: check_bounds(_formats(file, text)[0].outline(text)))
    return with_unix_line_ends(decode_text(content))


def _formats(file: Path, text: str) -> list[Format]:
    """Returns the formats to try for the file, in order."""
    named = _FORMATS.get(file.suffix.lower())
    last = named or (TOML if toml_reader.looks_like_toml(text) else YAML)
    # JSON is tried first, because YAML accepts most JSON but not its surrogate-pair escapes for emoji. Text that fails
    # as JSON may still be valid YAML.
    return [JSON, last] if named in (None, YAML) and json_reader.looks_like_json(text) else [last]


def _documents(file: Path, text: str) -> list[Document]:
    def parse(kind: Format) -> list[Document]:
        found = enumerate(kind.documents(text))
        return [Document(str(file), text, kind, number, content) for number, content in found if content]

    refuse_fence(text)
    *guesses, last = _formats(file, text)
    for kind in guesses:
        check_bounds(kind.outline(text))
        with suppress(ParseError):
            return parse(kind)
    check_bounds(last.outline(text))
    try:
        return parse(last)
    except ParseError as error:
        # Release 0.2.0 read .json files as YAML, so an existing file may be plain YAML under that suffix. Invalid JSON
        # stays an error, because YAML would misread it: `[1 2]` becomes one string, and `None` becomes text.
        if last is JSON and not json_reader.opens_with_bracket(text):
            with suppress(ParseError):
                check_bounds(YAML.outline(text))
                if (found := parse(YAML)) and all(isinstance(document.content, dict) for document in found):
                    warn(f"{file}:{error.line}: {error}; the file is read as YAML")
                    return found
        raise


def _decode_comments(text: str) -> str:
    """Decodes non-UTF-8 bytes in comments as Windows-1252. Raises ParseError if such bytes occur outside a comment."""
    if not has_undecoded(text):
        return text
    for line in _UNDECODED_LINE.finditer(text):
        # If a quote comes later on the line, the # may be inside a string, so it does not count as the start of a
        # comment.
        sign = max(line[1].rfind(" #"), line[1].rfind("\t#"))
        if not line[1].lstrip().startswith(("#", "//")) and (sign < 0 or re.search("[\"']", line[0][sign:])):
            number = text.count("\n", 0, line.start()) + 1
            raise ParseError("the line is not valid UTF-8; save the file as UTF-8", number)
    return without_undecoded(text)
