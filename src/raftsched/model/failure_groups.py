"""Groups failures by task and cause. A cause is an error's class and its pattern (error_patterns.py).

A running bulk action may have a group's id in its filter, which any node may have to evaluate once it is the leader.
All nodes must therefore compute the same ids, and a change to these rules needs a new level (see `levels.py`).
"""

import re
from functools import lru_cache
from hashlib import blake2b
from typing import NamedTuple

from raftsched.model.error_patterns import cause_line, without_values

GROUP_ID_LENGTH = 12
LINE_MAX_LENGTH = 200
# A line is first cut to this length, and cut to LINE_MAX_LENGTH only after its ids are replaced by `*`. With a single
# early cut, ids of different lengths would shift the end, and give equal errors different patterns.
_READ_LENGTH = 2 * LINE_MAX_LENGTH
_BLANKS = " \t\r\n"
_VARYING = re.compile(
    r"""(?<![a-z0-9]) (?:
        (?P<code> (?:status|code|errno|error|http) [ :=]{1,2} \d{1,5} \b )  # 404 and 503 are different failures.
        | [0-9a-f]{8} (?:-[0-9a-f]{4}){3} -[0-9a-f]{12}
        | [\w.+-]{1,64}+ @ [\w.-]+
        | [a-z]*+ \d [a-z0-9]*
        | [a-f]{8,} \b
    )""",
    re.ASCII | re.IGNORECASE | re.VERBOSE,
)
# Collapses the runs of * that dates, decimals and IP addresses leave behind.
_JOINED = re.compile(r"\*(?:[-+:., ]\*)+")
# The error of a shell command that has exited with 1 and printed nothing.
SILENT_EXIT = "exit status 1, no output"
# Redirections of standard error: 2>file, 2>&1, &>file, >&file and |&.
_HIDES_ERRORS = re.compile(r"2>|&>|>&(?!\d)|\|&")
_GUARD = re.compile(r"[ \t]*(?:test[ \t]|\[)")


class FailureGroup(NamedTuple):
    id: str
    error_class: str
    pattern: str
    task: str = ""
    is_minor: bool = False


class Task(NamedTuple):
    """What has failed: a handler or, since all commands share one handler, a command.

    `source` says what the name of a command's task comes from. `command` is set only for a one-off command.
    `variant` tells apart the crontab lines that have the same command, but another user, variables or input.
    """

    namespace: str
    name: str
    source: str = ""
    command: str = ""
    variant: str = ""


def main_line(error: str) -> str:
    """Returns a one-line summary of an error, which is its first line.

    If that ends in a colon, as a traceback's first line does, the last line is appended.
    """
    first, _, rest = error.strip(_BLANKS).partition("\n")
    first = first.rstrip(_BLANKS)
    return first + " " + rest.rpartition("\n")[2].lstrip(_BLANKS) if rest and first.endswith(":") else first


def error_line(error: str) -> str:
    """Returns the line that stands for an error in lists. Unlike `main_line`, it skips output after the cause."""
    return error and cause_line(error)[:LINE_MAX_LENGTH]


def group_of(task: Task, error_class: str, error: str) -> FailureGroup:
    pattern = without_values(cause_line(error).removeprefix(f"{error_class}: "))[:LINE_MAX_LENGTH]
    # An exit status alone says too little to join commands that share only their program.
    arguments = without_values(task.command.replace("'", "").replace('"', "")) if pattern.endswith("no output") else ""
    parts = task.namespace, task.source, task.name, task.variant or arguments, error_class, pattern
    digest = blake2b("\0".join(parts).encode(), digest_size=GROUP_ID_LENGTH // 2)
    return FailureGroup(digest.hexdigest(), error_class, pattern, task.name[:LINE_MAX_LENGTH])


def minor_group(namespace: str) -> FailureGroup:
    """Returns the one group of a namespace's minor failures. Its commands differ, so it is never replayed whole."""
    task = Task(namespace, "lines that exited with 1 in silence", "minor")
    return group_of(task, "", SILENT_EXIT)._replace(is_minor=True)


def is_minor(command: str, error: str) -> bool:
    """Whether a crontab line has failed as `test … && work` does when it has no work."""
    return is_silent_exit(command, error) and bool(_GUARD.match(command))


def is_silent_exit(command: str, error: str) -> bool:
    """Whether cron would have been silent, and the line cannot have sent an error message elsewhere."""
    return error == SILENT_EXIT and not _HIDES_ERRORS.search(command)


def earlier_group_of(error_class: str, error: str) -> FailureGroup:
    """Returns the group whose id earlier releases wrote into the filters of bulk actions, or gave an execution.

    It spans all tasks, and its pattern omits only numbers, ids and e-mail addresses.
    """
    return _group(error_class, main_line(error).removeprefix(f"{error_class}: ")[:_READ_LENGTH])


@lru_cache(maxsize=1_024)
def _group(error_class: str, line: str) -> FailureGroup:
    pattern = _JOINED.sub("*", _VARYING.sub(lambda found: found["code"] or "*", line))[:LINE_MAX_LENGTH]
    digest = blake2b(f"{error_class}\n{pattern}".encode(), digest_size=GROUP_ID_LENGTH // 2)
    return FailureGroup(digest.hexdigest(), error_class, pattern)
