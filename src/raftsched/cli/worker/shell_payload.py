"""Parses the payload of the handler `shell.run`, for the worker that runs it and for the commands that deploy it.

The payload is a JSON object with the keys `command` (required), `stdin` (text), `env` (variables) and `user` (null
means the worker's own user).
"""

import json
import re
from dataclasses import dataclass, field
from typing import Any

from raftsched.model.spelling import similar_keys

SHELL_HANDLER = "shell.run"
# Variables of `env` that are settings for the worker, and that the command does not get.
REPORT_STDERR_VARIABLE = "RAFTSCHED_REPORT_STDERR"
HARMLESS_STATUS_VARIABLE = "RAFTSCHED_HARMLESS_STATUS"

_KEYS = ("command", "stdin", "env", "user")
_STATUS = re.compile(r" *[0-9]{1,3} *")


@dataclass(frozen=True)
class ShellPayload:
    """A command with its input, environment and user. `env` includes the variables of the last two fields."""

    command: str
    stdin: str = ""
    env: dict[str, str] = field(default_factory=dict)
    user: str | None = None
    reports_stderr: bool = False
    harmless_statuses: frozenset[int] = frozenset()


class InvalidPayload(ValueError):
    """No shell worker can run the payload. `keys` lead to the invalid field, as in ("env", "PGPORT").

    The message never quotes a value, which may be a secret.
    """

    def __init__(self, message: str, *keys: str) -> None:
        super().__init__(message)
        self.keys = keys


@dataclass(frozen=True, slots=True)
class _Number:
    """A JSON number with its spelling, so that 1.10 does not become 1.1."""

    text: str


def read_payload(payload: bytes) -> ShellPayload:
    """Parses and validates a shell job's payload. Raises InvalidPayload.

    A variable may be a number or a boolean. The command gets it as the JSON text spells it.
    """
    try:
        document = json.loads(payload, parse_int=_Number, parse_float=_Number)
    except (ValueError, RecursionError) as error:
        raise InvalidPayload(
            f'the payload is not JSON: {error}; give an object, such as {{"command": "df -h"}}'
        ) from None
    if not isinstance(document, dict):
        raise InvalidPayload('the payload must be a JSON object, such as {"command": "df -h"}')
    if "hidden" in document:
        raise InvalidPayload("the command was hidden from its reader; read it with a role that may change it", "hidden")
    if unknown := sorted(document.keys() - _KEYS):
        meant = similar_keys(unknown[0], _KEYS)
        hint = f"did you mean {meant[0]}?" if meant else f"known are {', '.join(_KEYS)}"
        raise InvalidPayload(f"unknown field {unknown[0][:60]!r}; {hint}", unknown[0])
    command, stdin, env, user = (document.get(key) for key in _KEYS)
    if not isinstance(command, str) or not command.strip():
        raise InvalidPayload("command must be a string that is not blank", "command")
    _check_argument(command, "command")
    if stdin is not None and not (isinstance(stdin, str) and _is_encodable(stdin, "strict")):
        raise InvalidPayload("stdin must be a string of valid Unicode", "stdin")
    if user is not None:
        if not isinstance(user, str) or not user:
            raise InvalidPayload("user must be the name of a user, or null", "user")
        _check_argument(user, "user")
    if env is not None and not isinstance(env, dict):
        raise InvalidPayload('env must map variable names to strings, as in {"LANG": "C"}', "env")
    variables = {name: _variable(name, value) for name, value in (env or {}).items()}
    if (reports := variables.get(REPORT_STDERR_VARIABLE, "")) not in ("", "0", "1"):
        raise InvalidPayload(f"{REPORT_STDERR_VARIABLE} must be 1 or 0", "env", REPORT_STDERR_VARIABLE)
    harmless = _statuses(variables.get(HARMLESS_STATUS_VARIABLE, ""))
    return ShellPayload(command, stdin or "", variables, user, reports == "1", harmless)


def _statuses(text: str) -> frozenset[int]:
    words = text.split(",") if text else []
    if not all(_STATUS.fullmatch(word) and 1 <= int(word) <= 255 for word in words):
        message = f"{HARMLESS_STATUS_VARIABLE} must list exit statuses from 1 to 255, as in 1,24"
        raise InvalidPayload(message, "env", HARMLESS_STATUS_VARIABLE)
    return frozenset(map(int, words))


def _variable(name: str, value: Any) -> str:
    if not name or "=" in name or "\0" in name or not _is_encodable(name, "surrogateescape"):
        # Only the part before an equals sign is named, because the rest is probably the value.
        raise InvalidPayload(
            f"env must map variable names to strings; the name that begins with {name.partition('=')[0][:60]!r} "
            "is empty, or holds = or an invalid character",
            "env",
        )
    if isinstance(value, _Number):
        return value.text
    if isinstance(value, bool):
        return json.dumps(value)
    if not isinstance(value, str):
        advice = 'write "" for an empty value' if value is None else "put the value in quotes"
        raise InvalidPayload(f"env must map {name[:60]!r} to a string or a number; {advice}", "env", name)
    _check_argument(value, "env", name)
    return value


def _check_argument(text: str, *keys: str) -> None:
    """Raises InvalidPayload unless the operating system can pass the text to a process."""
    if "\0" in text:
        raise InvalidPayload(f"{keys[0]} cannot hold NUL characters", *keys)
    if not _is_encodable(text, "surrogateescape"):
        raise InvalidPayload(f"{keys[0]} must be valid Unicode, but holds half of a surrogate pair", *keys)


def _is_encodable(text: str, errors: str) -> bool:
    try:
        text.encode(errors=errors)
    except UnicodeEncodeError:
        return False
    return True
