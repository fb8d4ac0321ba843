"""Names the programs that a shell command runs, without their arguments, as in "pg_dump, gzip" or "python report.py".

The ids of failure groups follow from these names, so a change to the rules needs a new level.
"""

import re
from collections.abc import Iterator
from functools import lru_cache

_MAX_PROGRAMS = 4
_MAX_DEPTH = 3
_TOKEN = re.compile(r"""\d*[<>]+&?|[;&|()\n]|(?:'[^']*+'|"(?:[^"\\]|\\.)*"|\\.|[^\s;&|()<>])+""", re.ASCII | re.S)
_SYSTEM_DIRECTORY = re.compile(r"^(?:/usr(?:/local)?)?/s?bin/")
# An option, a variable's assignment, or an amount such as 30 or 1h.
_NO_PROGRAM = re.compile(r"-|\w+=|[\d.]+[smhd]?$", re.ASCII)
_PREPARES = re.compile(r"cd|export|set|source|\.|umask|ulimit|echo|printf|sleep|for|done|fi|}")
# A word that the real program follows. Each of these options of such a word takes an argument.
_WRAPS = re.compile(r"sudo|env|exec|nice|ionice|nohup|time|timeout|flock|chronic|if|then|else|while|do|!|{")
_WITH_ARGUMENT = ("-u", "-g", "-s", "-C")
_SHELLS = re.compile(r"(?:ba|da|z|k)?sh")
# A program whose first argument says what it does.
_DISPATCHES = re.compile(
    r"(?:ba|da|z|k)?sh|python[\d.]*|node|ruby|perl|php[\d.]*|java|go|npm|npx|yarn|uv|poetry|bundle|run|exec|make|rake"
    r"|rails|artisan|manage\.py|django-admin|git|docker|compose|kubectl|systemctl|aws|gcloud|restic|borg|raftsched",
    re.ASCII,
)
_SCRIPT = re.compile(r"[\w./:-]{1,100}", re.ASCII)


@lru_cache(maxsize=256)
def programs_of(command: str) -> str:
    """Returns "" for a command that runs no program."""
    found = list(dict.fromkeys(_programs(command, _MAX_DEPTH)))
    return ", ".join(([one for one in found if not _PREPARES.fullmatch(one)] or found)[:_MAX_PROGRAMS])


def _programs(command: str, depth: int) -> Iterator[str]:
    words: list[str] = []
    tokens = iter([*_TOKEN.findall(command), "\n"])
    for token in tokens:
        if token in ";&|()\n":
            yield from _of_simple_command(words, depth)
            words = []
        elif token.startswith("#"):
            yield from _of_simple_command(words, depth)
            words = []
            next((one for one in tokens if one == "\n"), None)
        elif token.lstrip("0123456789").startswith(("<", ">")):
            if token == "<<":
                break
            next(tokens, None)
        else:
            words.append(token[1:-1] if token[0] == token[-1] and token[0] in "'\"" else token)
    yield from _of_simple_command(words, depth)


def _of_simple_command(words: list[str], depth: int) -> Iterator[str]:
    rest = (_SYSTEM_DIRECTORY.sub("", word) for word in words)
    named: list[str] = []
    skips_lock_file = False
    for word in rest:
        if named and word == "-c" and depth and _SHELLS.fullmatch(named[-1]):
            yield from _programs(next(rest, ""), depth - 1)
            return
        if _NO_PROGRAM.match(word):
            if word in _WITH_ARGUMENT and not (named and word == "-u"):
                next(rest, None)
        elif skips_lock_file:
            skips_lock_file = False
        elif not named and _WRAPS.fullmatch(word):
            skips_lock_file = word == "flock"
        elif named and not _SCRIPT.fullmatch(word):
            break
        else:
            named.append(word)
            if not _DISPATCHES.fullmatch(word.rpartition("/")[2]):
                break
    if named:
        yield " ".join(named)
