"""Reads a file in the format that its suffix names, and gives its dicts, lists and scalars to `manifest.py`."""

import re
from dataclasses import dataclass
from enum import Enum, auto
from functools import cached_property
from pathlib import Path
from typing import Any

from raftsched.cli.apply import json_reader, toml_reader, yaml_reader
from raftsched.cli.apply.outline import KeyPath, LimitExceeded, ParseError, line_of, refuse_fence
from raftsched.cli.parsing.text_files import read_file, with_unix_line_ends
from raftsched.common.saved_text import decode_text

_MAX_FILE_MIB = 64
_PASTED_BLANK = re.compile(r"(^|[:=]) *\u00a0|\u00a0=", re.MULTILINE)
_YAML_BY_DEFAULT = "The input is read as YAML; TOML needs a file named *.toml, and JSON one named *.json"


class Format(Enum):
    JSON = auto()
    TOML = auto()
    YAML = auto()


_FORMATS = {".json": Format.JSON, ".toml": Format.TOML, ".yaml": Format.YAML, ".yml": Format.YAML}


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
        return toml_reader.as_written(self.text) if self.format is Format.TOML else self.content

    def locate(self, key_path: KeyPath) -> str:
        """Returns "file:line" for the value at `key_path`, such as ("jobs", "nightly", "cron").

        If the value is missing, the line is that of its nearest enclosing table. Only YAML's parser reports lines, so
        the other formats give just the file.
        """
        line = line_of(yaml_reader.outline(self.text), self.number, key_path) if self.format is Format.YAML else 0
        return f"{self.file}:{line}" if line else self.file


def read_documents(file: Path) -> list[Document]:
    """Reads and parses a file, and returns its non-empty documents. Raises ParseError.

    The suffix selects the format. Standard input, and a file with an unknown suffix, are YAML.
    """
    try:
        text = with_unix_line_ends(decode_text(read_file(file, _MAX_FILE_MIB)))
    except ValueError as error:
        raise ParseError(str(error)) from None
    refuse_fence(text)
    named = _FORMATS.get(file.suffix.lower())
    kind = named or Format.YAML
    try:
        contents = _parse(text, kind) if text.strip() else []
    except LimitExceeded:
        raise
    except ParseError as error:
        if pasted := _PASTED_BLANK.search(text):
            line = text.count("\n", 0, pasted.start()) + 1
            raise ParseError(f"{error}. Line {line} has a no-break space; type a plain one", error.line) from None
        if named is None:
            raise ParseError(f"{error}. {_YAML_BY_DEFAULT}", error.line) from None
        raise
    documents = [Document(str(file), text, kind, number, content) for number, content in enumerate(contents) if content]
    if not documents:
        raise ParseError("the file is empty")
    if named is None and not all(isinstance(document.content, dict) for document in documents):
        # Much TOML is valid YAML: one long string.
        raise ParseError(f"must be a table of names and values. {_YAML_BY_DEFAULT}")
    return documents


def _parse(text: str, kind: Format) -> list[Any]:
    match kind:
        case Format.JSON:
            return [json_reader.parse(text, is_typed=False)]
        case Format.TOML:
            return [toml_reader.parse(text)]
        case Format.YAML:
            return list(yaml_reader.documents(text))
