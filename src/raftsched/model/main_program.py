"""Finds the program that a shell command is about, which names the command's job.

In `cd /srv && nice -n 5 sh backup.sh >/dev/null`, that is backup.sh. Arguments never become part of a name, because any
of them may be a secret, and names travel in alerts.
"""

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

# The program is near the beginning. The bounds keep a huge or deeply nested command cheap.
_READ_LENGTH = 2_000
_MAX_DEPTH = 3
_NAME_LENGTH = 60

_SUBSTITUTION = r"\$\((?:[^()]|\((?:[^()]|\([^()]*+\))*+\))*+\)+|`[^`]*+`"
_WORD = rf"""(?:\\.|"(?:\\.|[^"\\])*+"?|'[^']*+'?|{_SUBSTITUTION}|[^\s"'\\;&|<>()])++"""
_TOKEN = re.compile(rf"(?P<end>#.*)|(?:[0-9]*+|&)[<>]++&?\s*+(?:{_WORD})?|(?P<operator>[;&|()])|(?P<word>{_WORD})")
_ASSIGNMENT = re.compile(r"\w+=")
# A long run of letters with digits among them is more likely a key than a name.
_LIKE_A_KEY = re.compile(r"(?=[A-Za-z]*[0-9])[A-Za-z0-9]{20}|[0-9a-f]{8}-[0-9a-f]{4}-", re.IGNORECASE)

_KEYWORDS = re.compile(r"[{!]|then|else|do")
# These only prepare or guard the real work.
_GUARDS = re.compile(
    r"\[\[?|[.:}]|test|cd|pushd|source|export|set|unset|umask|ulimit|trap|which|type|hash|exit"
    r"|if|elif|fi|for|while|until|done|case|esac"
)
# These name a job only if its command has nothing else.
_MINOR = re.compile(r"echo|printf|date|sleep|true|false|mkdir|touch|pgrep|pidof|mountpoint|grep|tee|logger|renice")
_SHELLS = re.compile(r"(?:ba|da|a|k|z)?sh")
_INTERPRETERS = re.compile(r"(?:python|php|perl|ruby|node|lua)[0-9.]*|Rscript")


class _Wrapper(NamedTuple):
    """A program that runs its arguments: the options that take a value, and the operands before the command."""

    options: str = ""
    operands: int = 0


_WRAPPERS = {
    **dict.fromkeys(("exec", "command", "nohup", "setsid", "chronic", "cronic", "run-one", "busybox"), _Wrapper()),
    "nice": _Wrapper("-n --adjustment"),
    "ionice": _Wrapper("-c -n --class --classdata"),
    "chrt": _Wrapper(operands=1),
    "taskset": _Wrapper(operands=1),
    "stdbuf": _Wrapper("-i -o -e"),
    "time": _Wrapper("-f -o --format --output"),
    "timeout": _Wrapper("-s -k --signal --kill-after", 1),
    "flock": _Wrapper("-w -E --wait --timeout --conflict-exit-code", 1),
    "env": _Wrapper("-u -C --unset --chdir"),
    "sudo": _Wrapper("-u -g -D -p --user --group --chdir"),
    "doas": _Wrapper("-u"),
    "runuser": _Wrapper("-u -g -s --user --group --shell"),
    "su": _Wrapper("-g -s --group --shell", 1),
    "sshpass": _Wrapper("-p -f -d -P"),
    "systemd-cat": _Wrapper("-t -p --identifier --priority"),
    # Its operand is a directory of programs, such as /etc/cron.daily.
    "run-parts": _Wrapper("-a -u --arg --umask --regex"),
}
_TAKE_COMMAND_TEXT = ("flock", "su", "runuser")
_RUNNERS = {("bundle", "exec"), ("poetry", "run"), ("pipenv", "run"), ("uv", "run")}


def program_of(command: str) -> str:
    """Returns the program's file name, reduced to letters, digits and `_.+-`. Returns "" if there is none."""
    programs = [*_programs(command[:_READ_LENGTH], _MAX_DEPTH)]
    major = (one for one in programs if not _MINOR.fullmatch(one) and not _INTERPRETERS.fullmatch(one))
    return next(major, programs[0] if programs else "")


def shortened(command: str) -> str:
    """Returns the command as it is shown to those who may not see its arguments, such as "pg_dump …"."""
    return f"{program_of(command)} …".lstrip()


def _programs(command: str, depth: int) -> Iterator[str]:
    words: list[str] = []
    for token in _TOKEN.finditer(command):
        if word := token["word"]:
            words.append(re.sub(r"""^(["'])(.*)\1$""", r"\2", word))
        elif token["operator"]:
            yield from _programs_of_words(words, depth)
            words = []
    yield from _programs_of_words(words, depth)


def _programs_of_words(words: Sequence[str], depth: int) -> Iterator[str]:
    """Yields the program of one simple command, or the programs of the command text that it passes to a shell."""
    while words:
        name, rest = words[0].rstrip("/").rpartition("/")[2], words[1:]
        if _ASSIGNMENT.match(words[0]) or _KEYWORDS.fullmatch(words[0]):
            words = rest
        elif _GUARDS.fullmatch(name) or (name == "command" and {"-v", "-V"}.intersection(rest[:1])):
            return
        elif depth and (text := _command_text(name, rest)):
            yield from _programs(text, depth - 1)
            return
        elif wrapped := _wrapped(name, rest):
            words = wrapped
        else:
            plain = re.sub(r"[^\w.+-]+", "-", name).strip("-.")
            if plain and not _LIKE_A_KEY.search(plain) and not re.search(r"[\s=@]", name):
                yield plain[:_NAME_LENGTH]
            return


def _command_text(name: str, arguments: Sequence[str]) -> str:
    """Returns the TEXT of `sh -c TEXT`, `flock FILE -c TEXT` and the like, or ""."""
    if not (_SHELLS.fullmatch(name) or name in _TAKE_COMMAND_TEXT):
        return ""
    # An option after the wrapped program is that program's own.
    operands = 0 if _SHELLS.fullmatch(name) else 1
    values = _WRAPPERS[name].options.split() if operands else ["-o"]
    for before, word, text in zip(["", *arguments], arguments, arguments[1:], strict=False):
        if re.fullmatch(r"-[a-z]*c|--command", word):
            return text
        operands -= not word.startswith("-") and before not in values
        if operands < 0 or word == "--":
            break
    return ""


def _wrapped(name: str, arguments: Sequence[str]) -> Sequence[str]:
    """Returns the command or script that the program runs, with its arguments. Empty for other programs."""
    if arguments and (name, arguments[0]) in _RUNNERS:
        return _operands(arguments[1:], "--project --directory --with --env-file")
    if name in _WRAPPERS:
        return _operands(arguments, _WRAPPERS[name].options)[_WRAPPERS[name].operands :]
    if _SHELLS.fullmatch(name):
        script = _operands(arguments, "-o -c")
        # With -s, the script comes from standard input, and the operands are its arguments.
        return () if any(re.fullmatch("-[a-z]*s[a-z]*", one) for one in arguments[: -len(script)]) else script
    if _INTERPRETERS.fullmatch(name):
        script = _operands(arguments, "-d -c -I -W -X" if name.startswith(("php", "python")) else "-I")
        options = arguments[: len(arguments) - len(script)]
        code_option = "-r" if name.startswith("php") else "-c" if name.startswith("python") else "-[a-z]*[eE]|--eval"
        return () if any(one == "-" or re.fullmatch(code_option, one) for one in options) else script
    return ()


def _operands(arguments: Sequence[str], options_with_value: str) -> Sequence[str]:
    position, with_value = 0, options_with_value.split()
    while position < len(arguments) and arguments[position].startswith("-"):
        position += 2 if arguments[position] in with_value else 1
    return arguments[position:]
