"""Reads the system's variables and resource limits, which Debian's cron gives to commands through PAM.

See pam_env(8) and limits.conf(5). As there, a missing file and a line that makes no sense are ignored.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from raftsched.common import system
from raftsched.common.system import Account

_ETC = Path("/etc")

_ASSIGNMENT = re.compile(r"(?:export )?(\w+)(?:=([^\0]*))?", re.ASCII)
_NUMBER = re.compile(r"-?[0-9]{1,20}")
_ID_RANGE = re.compile(r"(@?)([0-9]{0,10}):([0-9]{0,10})")
_UNLIMITED = ("unlimited", "infinity", "-1")
# The factors from the units of limits.conf, KiB and minutes, to those of setrlimit(2).
_FACTORS = dict.fromkeys(("as", "core", "data", "fsize", "memlock", "rss", "stack"), 1024) | {"cpu": 60}
# The *ranks* of lines. A line overrides earlier lines, unless they have a higher rank.
_FOR_ALL, _FOR_GROUP, _FOR_USER = range(3)


class ResourceLimits(NamedTuple):
    """The soft and the hard limit by the resource's number, and the nice value. None keeps the inherited one."""

    limits: dict[int, list[int | None]]
    priority: int | None


def variables() -> dict[str, str]:
    """Returns the variables of /etc/environment and /etc/default/locale."""
    found: dict[str, str] = {}
    for line in (*_lines(_ETC / "environment"), *_lines(_ETC / "default" / "locale")):
        if assignment := _ASSIGNMENT.fullmatch(line):
            name, value = assignment.groups()
            if value is None:
                found.pop(name, None)
            else:
                found[name] = re.sub(r"""["']\Z""", "", value[1:]) if value.startswith(("'", '"')) else value
    return found


def resource_limits(account: Account) -> ResourceLimits:
    """Returns what /etc/security/limits.conf and limits.d set for the user."""
    security = _ETC / "security"
    paths = [security / "limits.conf"]
    if os.access(security / "limits.d", os.R_OK | os.X_OK):
        paths += sorted(security.glob("limits.d/[!.]*.conf"))
    ranked = []
    for fields in (line.split() for path in paths for line in _lines(path)):
        if len(fields) < 2 or (rank := _rank(fields[0], account)) is None:
            continue
        if fields[1:] == ["-"] and rank != _FOR_ALL:
            # Such a line exempts the user from all limits.
            return ResourceLimits({}, None)
        if len(fields) >= 4:
            ranked.append((rank, [field.lower() for field in fields[1:4]]))
    limits: dict[int, list[int | None]] = {}
    priority = None
    for _, (kind, item, text) in sorted(ranked, key=lambda line: line[0]):
        if kind not in ("soft", "hard", "-"):
            continue
        if item == "priority" and _NUMBER.fullmatch(text):
            priority = int(text)
        elif (resource := system.find_resource(item)) and (value := _limit(item, text, resource[1])) is not None:
            soft, hard = limits.get(resource[0], (None, None))
            limits[resource[0]] = [soft if kind == "hard" else value, hard if kind == "soft" else value]
    return ResourceLimits(limits, priority)


def _limit(item: str, text: str, unlimited: int) -> int | None:
    """Converts a line's value for setrlimit(2). Returns None if the value is invalid."""
    if item == "nice" and _NUMBER.fullmatch(text):
        return 20 - min(max(int(text), -20), 19)
    if text in _UNLIMITED:
        return unlimited
    if not _NUMBER.fullmatch(text) or int(text) < 0:
        return None
    value = int(text) * _FACTORS.get(item, 1)
    return value if value < 2**63 else unlimited


def _rank(domain: str, account: Account) -> int | None:
    """Returns the rank of a line with this first field, or None if the line is not for the user."""
    if ids := _ID_RANGE.fullmatch(domain):
        is_group, low, high = ids.groups()
        if low:
            own = account.gid if is_group else account.uid
            matches = int(low) <= own <= int(high or own)
        else:
            matches = bool(high) and int(high) in (system.group_ids(account) if is_group else [account.uid])
        return (_FOR_GROUP if is_group else _FOR_USER) if matches else None
    if domain == account.name:
        return _FOR_USER
    # On Debian, neither the wildcard nor a group's name applies to root.
    if account.uid == 0:
        return None
    if domain.startswith("@") and system.find_group_id(domain[1:]) in system.group_ids(account):
        return _FOR_GROUP
    return _FOR_ALL if domain == "*" else None


def _lines(path: Path) -> Iterator[str]:
    """Yields a file's lines without indentation and comments. Quotes do not protect a `#`."""
    try:
        text = os.fsdecode(path.read_bytes())
    except OSError:
        return
    # A backslash continues a line, but not a comment.
    for line in re.sub(r"#.*|\\[ \t]*\n", "", text).split("\n"):
        yield line.lstrip(" \t")
