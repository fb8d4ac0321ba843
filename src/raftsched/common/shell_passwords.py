"""Finds what looks like a password in a crontab or a shell job, so that it can be refused without being printed.

`secret_forms.py` says what looks like one. This module adds the syntax of crontabs and of the shell.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

from raftsched.common import masking
from raftsched.common.secret_forms import FORMS, SHELL_WORD, is_secret, is_secret_name

PASSWORD_ADVICE = (
    "Every viewer of the cluster could read it. Move it into a variable in a file on the host: "
    "/etc/raftsched-host/users/USER.env, or the file of raftsched worker --shell --env-file FILE"
)
# The shell replaces a value such as $(cat file) or "$NAME", so the crontab does not hold the password.
_EXPANSION = re.compile(r'"?(?:`|\$[({A-Za-z_])')
_SETTING = re.compile(r"""\s*+(?:(?:export|env|set)\s++)?["']?([\w.-]++)["']?\s*+=\s*+(.+)""", re.DOTALL)
_NAME_BEFORE_VALUE = re.compile(r"(?<![\w-])(?:([\w-]++)=|(--[\w-]++)\s++(?!-))")
# Such an option usually names an object or a column. Its value counts only if it looks generated.
_KEY_OPTION = re.compile(r"--(?:(?:partition|sort|primary|object|s3)-)?keys?")
_GENERATED = re.compile(r"(?<![A-Za-z0-9])(?=[0-9]*+[A-Za-z])(?=[A-Za-z]*+[0-9])[A-Za-z0-9]{12}")


class _Password(NamedTuple):
    start: int
    end: int
    # The name of the variable or option, or a description such as "a URL".
    place: str


def is_secret_setting(name: str, value: str) -> bool:
    """Whether a variable's value looks like a password, or contains one."""
    return masked_value(name, value) != value


def password_places(command: str) -> list[str]:
    """Returns where the command has passwords, such as ["PGPASSWORD", "a URL"]."""
    return [*dict.fromkeys(one.place for one in _passwords(command))]


def masked(command: str) -> str:
    """Returns a command, or a text that quotes one, with a mask in place of each password."""
    pieces, position = list[str](), 0
    for start, end, _ in sorted(_passwords(command)):
        if start >= position:
            pieces += command[position:start], masking.MASK
        position = max(position, end)
    return masking.mask("".join((*pieces, command[position:])))


def masked_value(name: str, value: str) -> str:
    """Like `masked`, for the value of a variable."""
    return masking.MASK if is_secret(name, value) else masked(value)


def masked_line(line: str) -> str:
    """Like `masked`, for any line of a crontab. The value of a setting reaches to the end of its line."""
    if setting := _SETTING.match(line):
        return line[: setting.start(2)] + masked_value(setting[1], setting[2])
    return masked(line)


def _passwords(command: str) -> Iterator[_Password]:
    end = 0
    for found in _NAME_BEFORE_VALUE.finditer(command):
        name = found[1] or found[2]
        if found.start() < end or not is_secret_name(name):
            continue
        if value := SHELL_WORD.match(command, found.end()):
            end = value.end()
            is_name = _KEY_OPTION.fullmatch(name) and not _GENERATED.search(value[0])
            if is_secret(name, value[0]) and not is_name and not _EXPANSION.match(command, value.start()):
                yield _Password(*value.span(), name)
    for place, form in FORMS:
        for found in form.finditer(command):
            if not _EXPANSION.match(command, found.start(1)):
                yield _Password(*found.span(1), place)
