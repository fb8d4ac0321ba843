"""Guesses whether a crontab has a user column, when neither its path nor --system says so.

`crontab import` uses the guess only to ask or warn the user. The file often comes from another machine, so its users
and programs need not exist on this one.
"""

import os
import re
import shutil
from collections.abc import Sequence
from functools import lru_cache

from raftsched.cli.crontab.file import USER_NAME, Entry, Remark
from raftsched.cli.worker.shell_process import DEFAULT_PATH, is_known_user

_SHELL_WORDS = re.compile(r"case|cd|command|eval|exec|export|for|if|set|source|time|ulimit|umask|until|while")
_USUAL_PROGRAMS = re.compile(
    r"(?:python|php|ruby|perl|node|lua)[0-9.]*|bash|zsh|java|dotnet|deno|bun|npm|npx|yarn|uv|poetry|bundle|rake|Rscript"
    r"|docker|docker-compose|podman|kubectl|curl|wget|rsync|rclone|restic|borg|aws|gcloud|git|make|sudo|chronic|cronic"
    r"|systemctl|service|logrotate|certbot|mysqldump|pg_dump|psql|wp|drush|run-parts|.*\.(?:sh|py|pl|rb|php|js)"
)
_USUAL_USERS = re.compile(r"root|nobody|www|www-data|wwwrun|apache|postgres|ubuntu|ec2-user")
# Matches text that can only start a shell command, and would not be a program's first arguments. The word before such
# text is therefore a user, not a program.
_ONLY_A_COMMAND = re.compile(r"""(?:cd|if|\[|\[\[|\{) |\(|test -[a-zA-Z] +[/~$"']|command -""")
_LIKE_A_COMMAND = re.compile(r"[/~.$]|\w+=")
# Matches likely arguments: directories, data files, and subcommands that share their name with a program.
_LIKE_AN_ARGUMENT = re.compile(
    r"[.~]|[^=]*/|[^=]*\.(?:conf|cfg|ini|toml|ya?ml|json|xml|csv|txt|log|sql|db)"
    r"|sync|test|install|import|prune|clear|reset|dump|ping|watch"
)


def suspected_users(entries: Sequence[Entry]) -> list[str]:
    """Returns the first words of commands that look like user names, or [] if nothing suggests a user column."""
    candidates = _candidates(entries)
    words = {word for word, _ in candidates}
    if len(candidates) < len(entries):
        # Some lines clearly have no user column, but a line from a system crontab may have been pasted among them. A
        # first word is then suspected only if it is a known user and seems to be followed by a command.
        return sorted({word for word, rest in candidates if is_user(word) and _precedes_command(word, rest)})
    if all(map(is_user, words)) or any(_precedes_command(word, rest) for word, rest in candidates):
        return sorted(words)
    return []


def user_notes(entries: Sequence[Entry]) -> list[Remark]:
    """Returns a note if every command might begin with a user rather than a program.

    For example, if no program `shop` is known, `shop poll` may mean that the user `shop` runs `poll`.
    """
    words = [word for word, _ in _candidates(entries)]
    if not words or len(words) < len(entries) or any(map(is_program, words)):
        return []
    note = f"{words[0]} is read as a program, though this machine lacks it; if it is a user, give --system --sync"
    return [Remark(entries[0].line, entries[0].text, note)]


def _candidates(entries: Sequence[Entry]) -> list[tuple[str, str]]:
    """Returns the first word and the rest of each command that could begin with a user."""
    commands = [(*entry.command.split(None, 1), "")[:2] for entry in entries]
    return [(word, rest) for word, rest in commands if _could_be_user(word, rest)]


def is_user(word: str) -> bool:
    """Whether this machine or a typical server has a user of that name."""
    return bool(_USUAL_USERS.fullmatch(word)) or is_known_user(word)


@lru_cache(maxsize=1_000)
def is_program(word: str) -> bool:
    """Whether a shell, on this machine or on a typical server, would recognize the word as a command."""
    return bool(
        _SHELL_WORDS.fullmatch(word)
        or _USUAL_PROGRAMS.fullmatch(word)
        or shutil.which(word)
        or shutil.which(word, path=DEFAULT_PATH)
    )


def _could_be_user(word: str, rest: str) -> bool:
    return bool(USER_NAME.match(word) and not _SHELL_WORDS.fullmatch(word) and re.match(r"[^-<>|&;#0-9]", rest))


def _precedes_command(word: str, rest: str) -> bool:
    if _ONLY_A_COMMAND.match(rest) or _USUAL_USERS.fullmatch(word):
        return True
    second = rest.split()[0]
    if is_program(word) or _LIKE_AN_ARGUMENT.fullmatch(second) or (second[0] == "/" and os.path.isdir(second)):
        return False
    return bool(_LIKE_A_COMMAND.match(rest)) or is_program(second)
