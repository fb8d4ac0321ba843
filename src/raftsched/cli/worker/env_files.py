"""The files of `--env-file` and `--user-env-dir`: parses and rereads them, and decides which values to mask.

No error or log line shows anything of a file's text, since even a malformed line may be a secret.
"""

import contextlib
import logging
import os
import re
import stat
import threading
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote

from raftsched.common import masking
from raftsched.common.saved_text import NotUtf8, decode_text

log = logging.getLogger("raftsched.cli.env_files")

_FILE_MAX_BYTES = 1 << 20
# Earlier values stay masked after a rotation, up to this number for each file.
_MAX_RETIRED_SECRETS = 100

_BLANK = r"[^\S\n]*"
_NO_ASSIGNMENT = re.compile(rf"{_BLANK}(?:[#;].*)?\n")
_FIRST_WORD = re.compile(rf"{_BLANK}(?:export[ \t]+)?([A-Za-z_][A-Za-z0-9_]*)")
_NAME = re.compile(rf"{_FIRST_WORD.pattern}{_BLANK}=")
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
    """An environment file cannot be read. The message names the file."""


@dataclass(frozen=True)
class Variables:
    """The variables for one command, and the byte strings to mask in its output."""

    values: dict[str, str]
    secrets: tuple[bytes, ...]

    def mask(self, text: str) -> str:
        masked = masking.StreamMask(self.secrets).feed(_encoded(text), is_last=True)
        return masked.decode(errors="replace")


class _File:
    """What is known of one file. Only `refresh` changes it."""

    def __init__(self, path: Path, *, is_of_user: bool = False) -> None:
        self.path = path
        self._is_of_user = is_of_user
        # The text that was parsed last, its variables, and a message about its bad lines.
        self._content = b""
        self.values: dict[str, str] = {}
        self._bad_lines = ""
        # The written forms of each secret that the file has or had, with the current secrets last.
        self.forms: dict[str, set[bytes]] = {}
        # Why the file or some of its lines cannot be used; empty if all is well.
        self.problem = ""
        self.is_misencoded = False
        self.is_public = False

    def refresh(self) -> bool:
        """Reads the file again, and returns whether it could. Otherwise the earlier values stay."""
        try:
            content, self.is_public = self._read()
            parsed = parse(content, self.values) if content != self._content else None
        except (OSError, ValueError) as error:
            self.is_misencoded = isinstance(error, NotUtf8)
            self.problem = f"{self.path}: {error.strerror if isinstance(error, OSError) else error}"
            return False
        self.is_misencoded = False
        if parsed is not None:
            self._content = content
            assignments, errors = parsed
            self.values = dict(assignments)
            more = f"; {len(errors):,} lines are skipped" if len(errors) > 1 else "; the line is skipped"
            self._bad_lines = f"{self.path}: {errors[0]}{more}" if errors else ""
            current = {secret: masking.written_forms(secret) for one in assignments for secret in secrets_in(*one)}
            retired = [item for item in self.forms.items() if item[0] not in current]
            self.forms = dict(retired[-_MAX_RETIRED_SECRETS:]) | current
        self.problem = self._bad_lines
        return True

    def _read(self) -> tuple[bytes, bool]:
        """Returns the content, and whether all users may read it. Raises OSError and ValueError."""
        try:
            mode = os.stat(self.path).st_mode
        except FileNotFoundError:
            if self._is_of_user:
                return b"", False
            raise
        if not stat.S_ISREG(mode):
            raise ValueError("not a regular file, which could be read again for each command")
        with self.path.open("rb") as file:
            content = file.read(_FILE_MAX_BYTES + 1)
        if len(content) > _FILE_MAX_BYTES:
            raise ValueError("larger than 1 MiB")
        is_shielded = self._is_of_user and not os.stat(self.path.parent).st_mode & stat.S_IXOTH
        return content, bool(mode & stat.S_IROTH) and not is_shielded


class EnvFiles:
    """A worker's environment files. A later one overrides an earlier one, and USER.env in `user_directory` all.

    The constructor raises BadEnvFile if one of `paths` cannot be read. A bad line is no reason for that.
    """

    def __init__(self, paths: Sequence[Path] = (), user_directory: Path | None = None) -> None:
        self._shared = [_File(path.absolute()) for path in paths]
        self._user_directory = user_directory.absolute() if user_directory else None
        # Guards the files, and the two fields below.
        self._lock = threading.Lock()
        self._of_users: dict[str, _File] = {}
        # The last warning that was logged about each file.
        self._warnings: dict[Path, str] = {}
        for file in self._shared:
            if not file.refresh():
                raise BadEnvFile(file.problem)

    def read(self, user: str = "") -> Variables:
        """Returns what the files say now for a command of `user`. Logs each new problem.

        Raises BadEnvFile if the command would lack the variables of a file that is not UTF-8.
        """
        with self._lock:
            files = [*self._shared, *self._files_of([user])]
            self._refresh(files)
            for file in files:
                if file.is_misencoded and not file.values:
                    raise BadEnvFile(file.problem)
            return Variables(
                {name: value for file in files for name, value in file.values.items()},
                tuple({form for file in files for forms in file.forms.values() for form in forms}),
            )

    def check(self) -> list[str]:
        """Returns a message for each file that is faulty, and logs the new ones."""
        users: set[str] = set()
        if self._user_directory is not None:
            # If the directory is not readable, the files of the users who have run a command show that.
            with contextlib.suppress(OSError):
                users = {path.stem for path in self._user_directory.glob("[!.]*.env")}
        with self._lock:
            users |= self._of_users.keys()
            self._refresh(files := [*self._shared, *self._files_of(sorted(users))])
            return [file.problem for file in files if file.problem]

    def _files_of(self, users: Sequence[str]) -> Iterator[_File]:
        for user in users:
            # Only a slash could lead out of the directory, since the suffix makes an ordinary name of "..".
            if self._user_directory is not None and user and "/" not in user:
                yield self._of_users.setdefault(user, _File(self._user_directory / f"{user}.env", is_of_user=True))

    def _refresh(self, files: Sequence[_File]) -> None:
        for file in files:
            warning = file.problem if file.refresh() else f"the file's earlier values stay in use: {file.problem}"
            if not warning and file.is_public:
                warning = f"every user can read {file.path}; run: chmod o= {file.path}"
            if warning and warning != self._warnings.get(file.path):
                log.warning("%s", warning)
            self._warnings[file.path] = warning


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


def parse(content: bytes, earlier: Mapping[str, str]) -> tuple[list[tuple[str, str]], list[str]]:
    """Returns the assignments of a file in order, and an error for each bad line. Raises NotUtf8.

    If no valid line sets the variable of a bad line, the variable keeps its value from `earlier`.
    """
    text = re.sub(r"\r\n?", "\n", decode_text(content)) + "\n"
    kept, assignments, errors = {}, [], []
    position, number = 0, 1
    while position < len(text):
        end = text.index("\n", position) + 1
        if not _NO_ASSIGNMENT.match(text, position):
            try:
                name, value, end = _assignment_at(text, position)
                assignments.append((name, value))
            except ValueError as error:
                errors.append(f"line {number}: {error}")
                if (word := _FIRST_WORD.match(text, position)) and word[1] in earlier:
                    kept[word[1]] = earlier[word[1]]
        position, number = end, number + text.count("\n", position, end)
    return [*kept.items(), *assignments], errors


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
    return name[1], value, end


def _encoded(text: str) -> bytes:
    try:
        return text.encode(errors="surrogateescape")
    except UnicodeEncodeError:
        return text.encode(errors="replace")
