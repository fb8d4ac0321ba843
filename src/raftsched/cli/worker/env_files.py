"""The files of `--env-file`: parses them, rereads them for each command, and decides which values to mask.

No error or log line shows anything of a file's text, since even a malformed line may be a secret.
"""

import logging
import os
import re
import stat
import threading
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote

from raftsched.common import masking
from raftsched.common.saved_text import decode_text

log = logging.getLogger("raftsched.cli.env_files")

_FILE_MAX_BYTES = 1 << 20
# Earlier values stay masked after a rotation, up to this number.
_MAX_RETIRED_SECRETS = 100

_BLANK = r"[^\S\n]*"
_NO_ASSIGNMENT = re.compile(rf"{_BLANK}(?:[#;].*)?\n")
_NAME = re.compile(rf"{_BLANK}(?:export[ \t]+)?([A-Za-z_][A-Za-z0-9_]*){_BLANK}=")
_QUOTED_PART = re.compile(r"""'([^']*)'|"((?:[^"\\]|\\.)*+)"|\\(['"])""", re.DOTALL)
_QUOTED_VALUE = re.compile(
    rf"{_BLANK}(?P<parts>(?:{_QUOTED_PART.pattern})++)(?:[^\S\n]+(?:#[^\n]*)?)?\n",
    re.DOTALL,
)
_ESCAPE = re.compile(r'\\(?:\n|(["\\$`]))')
_COMMENT = re.compile(r"\s#")

_PUBLIC_NAME = re.compile(r"PATH|HOME|SHELL|TMPDIR|TZ|LANG|LANGUAGE|LC_[A-Z]+")
_SECRET_NAME = re.compile(r"PASS|PW|SECRET|TOKEN|KEY|CRED|AUTH|PIN(?![A-Z])", re.IGNORECASE)
_SWITCH = re.compile(r"[01]?|true|false|yes|no|on|off", re.IGNORECASE)
# Text that occurs in much ordinary output.
_SHORT = re.compile(r".{0,3}|[0-9]{4,5}")
# Passwords inside a value, as in a URL or a connection string.
_PASSWORDS = (
    re.compile(r"://[^/:@\s]*:([^\s]+)@"),
    re.compile(r"""(?:password|pwd|secret|token|api[_-]?key)["']?\s?[=:]\s?["']?([^\s;&"']+)""", re.IGNORECASE),
)


class BadEnvFile(Exception):
    """An environment file cannot be read or parsed. The message names the file and the line."""


@dataclass(frozen=True)
class Variables:
    """The variables for one command, and the byte strings to mask in its output."""

    values: dict[str, str]
    secrets: tuple[bytes, ...]

    def mask(self, text: str) -> str:
        masked = masking.StreamMask(self.secrets).feed(_encoded(text), is_last=True)
        return masked.decode(errors="replace")


class EnvFiles:
    """A worker's environment files; a later one overrides an earlier one. The constructor raises BadEnvFile."""

    def __init__(self, paths: Sequence[Path]) -> None:
        self.paths = [path.absolute() for path in paths]
        self._lock = threading.Lock()
        # The last valid assignments of each file, and the last warning about it.
        self._assignments: dict[Path, list[tuple[str, str]]] = {}
        self._warnings: dict[Path, str] = {}
        # The written forms of each secret that the files have or had, with the current secrets last.
        self._forms: dict[str, set[bytes]] = {}
        for path in self.paths:
            self._assignments[path] = _read(path)[0]
        self._latest = self._combined()

    def read(self) -> Variables:
        """Returns what the files say now. A file that has become invalid keeps its earlier values, with a warning."""
        with self._lock:
            before = dict(self._assignments)
            for path in self.paths:
                try:
                    self._assignments[path], is_public = _read(path)
                    warning = f"every user can read {path}; run: chmod o= {path}" if is_public else ""
                except BadEnvFile as error:
                    warning = f"the file's earlier values stay in use: {error}"
                if warning and warning != self._warnings.get(path):
                    log.warning("%s", warning)
                self._warnings[path] = warning
            if self._assignments != before:
                self._latest = self._combined()
            return self._latest

    def _combined(self) -> Variables:
        assignments = [one for path in self.paths for one in self._assignments[path]]
        current = {secret: masking.written_forms(secret) for one in assignments for secret in secrets_in(*one)}
        retired = [item for item in self._forms.items() if item[0] not in current]
        self._forms = dict(retired[-_MAX_RETIRED_SECRETS:]) | current
        return Variables(dict(assignments), tuple({form for forms in self._forms.values() for form in forms}))


def secrets_in(name: str, value: str) -> Iterator[str]:
    """Yields the texts to mask for one variable; see docs/shell-workers.md."""
    value = value.strip()
    if _PUBLIC_NAME.fullmatch(name) or _SWITCH.fullmatch(value):
        return
    if _SECRET_NAME.search(name) or not _SHORT.fullmatch(value):
        yield value
    # A command may print the lines with other line ends or indentation, or on one line.
    yield from (line for line in map(str.strip, value.split("\n")) if not _SHORT.fullmatch(line))
    for password in (found for pattern in _PASSWORDS for found in pattern.findall(value)):
        yield from (text for text in (password, unquote(password)) if not _SWITCH.fullmatch(text))


def parse(content: bytes) -> list[tuple[str, str]]:
    """Returns the assignments of a file, in order. Raises ValueError, which names the line."""
    text = re.sub(r"\r\n?", "\n", decode_text(content)) + "\n"
    assignments, position = [], 0
    while position < len(text):
        if skipped := _NO_ASSIGNMENT.match(text, position):
            position = skipped.end()
            continue
        try:
            name, value, position = _assignment_at(text, position)
        except ValueError as error:
            number = text.count("\n", 0, position) + 1
            raise ValueError(f"line {number}: {error}") from None
        assignments.append((name, value))
    return assignments


def _assignment_at(text: str, position: int) -> tuple[str, str, int]:
    """Returns the name, the value and the position of the next line."""
    if not (name := _NAME.match(text, position)):
        raise ValueError("expected NAME=VALUE, with letters, digits and _ in the name")
    end = text.index("\n", name.end()) + 1
    rest = text[name.end() : end]
    if rest.lstrip().startswith(("'", '"')):
        if not (quoted := _QUOTED_VALUE.match(text, name.end())):
            raise ValueError("the value's quote is not closed, or text follows it")
        parts = _QUOTED_PART.findall(quoted["parts"])
        value = "".join(single + _ESCAPE.sub(r"\1", double) + escaped for single, double, escaped in parts)
        end = quoted.end()
    else:
        value = _COMMENT.split(rest, maxsplit=1)[0].strip()
        if "\\" in value:
            # Shells and systemd would drop it, and dotenv and Docker would keep it.
            raise ValueError("put a value with a backslash in single quotes")
    if "\0" in value:
        raise ValueError("a value cannot contain a NUL character")
    return name[1], value, end


def _read(path: Path) -> tuple[list[tuple[str, str]], bool]:
    """Returns the file's assignments, and whether all users may read it. Raises BadEnvFile."""
    try:
        mode = os.stat(path).st_mode
        if not stat.S_ISREG(mode):
            raise ValueError("not a regular file, which could be read again for each command")
        with path.open("rb") as file:
            content = file.read(_FILE_MAX_BYTES + 1)
        if len(content) > _FILE_MAX_BYTES:
            raise ValueError("larger than 1 MiB")
        return parse(content), bool(mode & stat.S_IROTH)
    except OSError as error:
        raise BadEnvFile(f"{path}: {error.strerror}") from None
    except ValueError as error:
        raise BadEnvFile(f"{path}: {error}") from None


def _encoded(text: str) -> bytes:
    try:
        return text.encode(errors="surrogateescape")
    except UnicodeEncodeError:
        return text.encode(errors="replace")
