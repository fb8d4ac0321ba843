"""Finds what looks like a password in a crontab, so that the import can warn of it and keep it out of its output.

A password is recognized by its place, never by its value: a variable or option with a telling name, the login of a URL,
and the password options of a few common programs.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

from raftsched import masking

_TELLING_NAME = re.compile(
    r"passw(?:or)?d|passphrase|secret|token(?![a-z])|credential|(?:api|access|private)key|sshpass"
    r"|(?:db|pg|sql|ftp|smtp|mail)(?:pass|pwd?)\b|(?<![a-z])(?:pass|pwd?|key|auth)\b",
    re.IGNORECASE,
)
# These say where a password is, or are the shell's own.
_HARMLESS_NAME = re.compile(r"(?:file|[_-](?:path|dir|command|cmd|id|stdin))\Z|\A(?-i:PWD\Z|--no-)", re.IGNORECASE)
_HARMLESS_VALUE = re.compile(r"~?(?:/[a-z0-9_.-]++){2,}|true|false|yes|no|none|[0-9]")
# The shell replaces a value such as $(cat file) or "$NAME", so the crontab does not hold the password.
_EXPANSION = re.compile(r'"?(?:`|\$[({A-Za-z_])')
_SHELL_WORD = re.compile(r"""(?:\\.|"(?:\\.|[^"\\])*+"?|'[^']*+'?|[^\s"'\\;&|<>()])++""")
_SETTING = re.compile(r"""\s*+(?:(?:export|env|set)\s++)?["']?([\w.-]++)["']?\s*+=\s*+(.+)""", re.DOTALL)
_NAME_BEFORE_VALUE = re.compile(r"(?<![\w-])(?:([\w-]++)=|(--[\w-]++)\s++(?!-))")
_ARGUMENTS = r"[^\s|;&]{0,20}+(?=\s)(?:[^|;&]|&(?=\w)){0,300}?"
# The other places of passwords. Each pattern's group is the password.
_FORMS = [
    (place, re.compile(form))
    for place, form in (
        ("a URL", r"://[^\s/:@]*+:([^\s/]+)@"),
        ("the option -p", rf"(?:mysql|mariadb){_ARGUMENTS}\s-p({_SHELL_WORD.pattern})"),
        ("the option -p", rf"(?:sshpass|mongo(?:dump|restore|sh)\b{_ARGUMENTS})\s+-p\s*+({_SHELL_WORD.pattern})"),
        ("the option -a", rf"redis-cli{_ARGUMENTS}\s-a\s++({_SHELL_WORD.pattern})"),
        ("the option -u", rf"""curl{_ARGUMENTS}\s(?:-[A-Za-z]{{0,9}}u|--user)[\s=]*+[^\s:]++:([^\s"']++)"""),
        ("a header", r"""(?i)(?:authorization|api-?key|token):\s*+(?:(?:bearer|basic|token)\s++)?([^\s"']++)"""),
    )
]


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
    return masking.MASK if _is_password(name, value) else masked(value)


def masked_line(line: str) -> str:
    """Like `masked`, for any line of a crontab. The value of a setting reaches to the end of its line."""
    if setting := _SETTING.match(line):
        return line[: setting.start(2)] + masked_value(setting[1], setting[2])
    return masked(line)


def _is_password(name: str, value: str) -> bool:
    is_telling = _TELLING_NAME.search(name.replace("_", "-")) and not _HARMLESS_NAME.search(name)
    return bool(is_telling and (plain := value.strip("\"'")) and not _HARMLESS_VALUE.fullmatch(plain))


def _passwords(command: str) -> Iterator[_Password]:
    end = 0
    for found in _NAME_BEFORE_VALUE.finditer(command):
        name = found[1] or found[2]
        if found.start() < end or not _is_password(name, masking.MASK):
            continue
        if value := _SHELL_WORD.match(command, found.end()):
            end = value.end()
            if _is_password(name, value[0]) and not _EXPANSION.match(command, value.start()):
                yield _Password(*value.span(), name)
    for place, form in _FORMS:
        for found in form.finditer(command):
            if not _EXPANSION.match(command, found.start(1)):
                yield _Password(*found.span(1), place)
