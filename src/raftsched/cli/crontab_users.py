"""Notices a user column in a crontab whose path does not say whether it has one.

The file often comes from another machine, so neither its users nor its programs need exist here.
"""

import re
import shutil
from collections.abc import Sequence
from functools import lru_cache

from raftsched.cli.crontab_file import USER_NAME, Entry
from raftsched.cli.shell_command import DEFAULT_PATH, is_known_user

_SHELL_WORDS = re.compile(r"case|cd|command|eval|exec|export|for|if|set|source|time|ulimit|umask|until|while")
_USUAL_PROGRAMS = re.compile(
    r"(?:python|php|ruby|perl|node|lua)[0-9.]*|bash|zsh|java|dotnet|deno|bun|npm|npx|yarn|uv|poetry|bundle|rake|Rscript"
    r"|docker|docker-compose|podman|kubectl|curl|wget|rsync|rclone|restic|borg|aws|gcloud|git|make|sudo|chronic|cronic"
    r"|systemctl|service|logrotate|certbot|mysqldump|pg_dump|psql|wp|drush|run-parts|.*\.(?:sh|py|pl|rb|php|js)"
)
# No program takes these words as its first argument.
_ONLY_A_COMMAND = re.compile(r"(?:cd|if|\[|\[\[|\{) |\(|(?:test|command) -")
_LIKE_A_COMMAND = re.compile(r"[/~.$]|\w+=")


def suspected_users(entries: Sequence[Entry]) -> list[str]:
    """Returns the first words of commands that look like user names; nothing if the file has no sign of them."""
    commands = [(*entry.command.split(None, 1), "")[:2] for entry in entries]
    candidates = [(word, rest) for word, rest in commands if _could_be_user(word, rest)]
    words = {word for word, _ in candidates}
    if len(candidates) < len(commands):
        # A line of a system crontab may have been pasted among other lines.
        return sorted({word for word, rest in candidates if is_known_user(word) and _precedes_command(word, rest)})
    if (
        all(map(is_known_user, words))
        or not any(map(is_program, words))
        or any(_precedes_command(word, rest) for word, rest in candidates)
    ):
        return sorted(words)
    return []


@lru_cache(maxsize=1_000)
def is_program(word: str) -> bool:
    """Tells whether a shell, on this machine or on a typical server, would know the word as a command."""
    return bool(
        _SHELL_WORDS.fullmatch(word)
        or _USUAL_PROGRAMS.fullmatch(word)
        or shutil.which(word)
        or shutil.which(word, path=DEFAULT_PATH)
    )


def _could_be_user(word: str, rest: str) -> bool:
    return bool(USER_NAME.match(word) and not _SHELL_WORDS.fullmatch(word) and re.match(r"[^-<>|&;#0-9]", rest))


def _precedes_command(word: str, rest: str) -> bool:
    if _ONLY_A_COMMAND.match(rest):
        return True
    return not is_program(word) and bool(word == "root" or _LIKE_A_COMMAND.match(rest) or is_program(rest.split()[0]))
