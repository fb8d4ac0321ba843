"""Parses crontab files as crontab(5) describes them: schedule lines, environment settings, `%` input and user columns.

Cron daemons disagree on CRON_TZ, backslashes and `%`. A dialect selects one daemon's interpretation. Without a dialect,
each line on which they would disagree gets a note. The cron expressions are validated later, in `jobs.py`.
"""

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from raftsched.common.saved_text import decode_text

DIALECTS = ("debian", "cronie", "busybox")

# This limit allows a file of 1 MiB that is full of the shortest entry, `@daily x`.
_MAX_LINES = 120_000
_MAX_SETTINGS_MIB = 128
# A setting takes about this much memory besides its text.
_SETTING_BYTES = 50

# The shorthands that crontab(5) defines, and their expressions.
_NICKNAMES = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}

_VARIABLE_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*\Z")
_ASSIGNMENT = re.compile(r"""\s*(?:"([^"]*)"|'([^']*)'|([^\s='"]+))\s*=\s*(.*)\Z""", re.DOTALL)
USER_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]*\$?\Z")
_LIKE_A_SETTING = re.compile(r"""(?:(?:export|env|set)\s+)?["']?([^\W\d][^\s="']*)["']?\s*=|((?:CRON_)?TZ)\b""")
_WEEKDAY = r"(?:sun|mon|tue|wed|thu|fri|sat|(?:sun|mon|tues|wednes|thurs|fri|satur)day)"
_FIELD = rf"(?:[0-9*?~](?:[0-9*?~,/#LW-]|(?<=[,-]){_WEEKDAY})*|{_WEEKDAY}(?:[-,#/][\w,#/-]+|L)?|(?-i:[HL]))"
_EXTRA_FIELDS = re.compile(rf"{_FIELD}(\s+{_FIELD})?(?:\s|\Z)", re.IGNORECASE)
_SETTING_BEFORE_SCHEDULE = re.compile(
    rf"""(\w+\s*=\s*(?:"[^"]*"|'[^']*'|(?!{_FIELD}\s)[^\s"']+))\s+(?:\w+=\S+\s+)*"""
    rf"(?:(?:{_FIELD}\s+){{3}}\S+\s+{_FIELD}|{'|'.join(_NICKNAMES)})\s+\S",
    re.IGNORECASE,
)
_ANACRON_LINE = re.compile(
    r"(?:[0-9]+|@\w+)\s+[0-9]+\s+(?!(?:LW?|L-[0-9]+|H|W[0-9]+)\s)[A-Z_][\w.-]*\s+\S", re.IGNORECASE
)
# cronie and the BSD crons accept these flags before the command: mail only on failure, do not log, do not overlap.
_COMMAND_FLAGS = re.compile(r"(?:-[nqs]+\s+)+")
# A lone carriage return ends a line only if a crontab line seems to follow. It may also be part of a command, as the
# argument of `tr -d`.
_LINE_END = re.compile(r"\r{0,2}\n|\r(?=[ \t]*(?:[\r#@*0-9]|\w+=))")
_OPTION_COMMENT = re.compile(r"#+\s*(name|stderr|harmless)\s*:\s*(.*)", re.IGNORECASE | re.DOTALL)
_STATUSES = re.compile(r"[0-9]{1,3}(?:[ ,]+[0-9]{1,3})*")
_COMMENTED_SCHEDULE = re.compile(rf"#++\s*+(?:@[a-z]+\s|[0-9*~H]\S*+\s++{_FIELD}\s++{_FIELD}\s)", re.IGNORECASE)
_JOB_NAME = re.compile(r"\w[\w./+-]{0,119}")

# Variables that cron daemons act on. raftsched only passes them to the command's environment, and prints these notes.
_ONLY_ENVIRONMENT = {
    "MAILTO": "output is not mailed; standard error raises an alert, which goes to the channels with --cluster-alarms",
    "MAILFROM": "output is not mailed; the nodes' settings name the sender of alerts",
    "RANDOM_DELAY": "starts are not delayed by it; see --jitter",
    "CRON_WITHIN": "is ignored; see --start-deadline",
    "TZ": "only the commands see this zone; CRON_TZ or --tz sets the zone of the schedules",
}


@dataclass(frozen=True)
class Entry:
    """One schedule line of a crontab.

    `expression` has five fields. `time_zone` is "" if no CRON_TZ applies. `user` is None if the file has no user
    column. `written_command` is the raw text, which `split_percent` has split into `command` and its input, `stdin`.
    """

    line: int
    text: str
    expression: str
    time_zone: str
    user: str | None
    command: str
    stdin: str
    environment: dict[str, str]
    written_command: str


@dataclass(frozen=True)
class Remark:
    """A message about a line: why it was refused, or how it behaves differently than under cron."""

    line: int
    text: str
    reason: str


@dataclass
class Crontab:
    """A parsed crontab. Lines in `refused` are not among `entries`.

    `names` maps the number of a schedule line, even a refused one, to the name in the `# name:` comment above it.
    `ignored_stderr` has the numbers of the lines below `# stderr: ignore`, and `harmless` the exit statuses from
    `# harmless:`. No text is masked yet. `is_blank` says that the file has nothing but settings, not even
    a comment.
    """

    entries: list[Entry] = field(default_factory=list)
    refused: list[Remark] = field(default_factory=list)
    notes: list[Remark] = field(default_factory=list)
    names: dict[int, str] = field(default_factory=dict)
    ignored_stderr: set[int] = field(default_factory=set)
    harmless: dict[int, set[int]] = field(default_factory=dict)
    is_blank: bool = False


class _InvalidLine(Exception):
    """A line is invalid. The message says why."""


def parse_crontab(content: bytes, *, system: bool, dialect: str | None = None) -> Crontab:
    """Parses a crontab. With `system`, lines have a user column, as in /etc/crontab and /etc/cron.d.

    Invalid lines are collected in the result. Raises ValueError if the file exceeds a size limit, or is UTF-16.
    """
    reader = _Reader(system, dialect)
    # Old crontabs have comments in legacy encodings. `_parse_line` refuses such bytes on any other line.
    whole = decode_text(content, "surrogateescape")
    lines = _LINE_END.split(whole) if "\n" in whole.rstrip() else re.split(r"\r\n?|\n", whole)
    texts = [(number, line.lstrip().rstrip(" \t\r")) for number, line in enumerate(lines, start=1) if line]
    used = [(number, text) for number, text in texts if text and not text.startswith("#")]
    if len(used) > _MAX_LINES:
        raise ValueError(f"the file has more than {_MAX_LINES:,} lines besides comments, the limit; split it")
    for number, text in used:
        reader.read(number, text, has_line_end=number < len(lines))
    _read_comments(texts, reader.crontab)
    has_comment = any(text.startswith("#") for _, text in texts)
    reader.crontab.is_blank = not (has_comment or reader.crontab.entries or reader.crontab.refused)
    return reader.crontab


def _printable(text: str) -> str:
    """Replaces the bytes that were not UTF-8 by U+FFFD."""
    return text.encode(errors="surrogateescape").decode(errors="replace")


def _option_comments(texts: list[tuple[int, str]]) -> Iterator[tuple[int, str, str, Remark]]:
    """Yields each comment such as `# name: backup`: the number of its schedule line, its key, its value and its place.

    A comment belongs to the next line that is neither a setting nor blank. A schedule line that is commented out takes
    its comments with it.
    """
    pending: list[tuple[str, str, Remark]] = []
    for number, text in texts:
        if comment := _OPTION_COMMENT.fullmatch(text):
            pending.append((comment[1].lower(), comment[2].strip(), Remark(number, _printable(text), "")))
        elif text.startswith("#"):
            pending = [] if _COMMENTED_SCHEDULE.match(text) else pending
        elif pending and text and not _LIKE_A_SETTING.match(text):
            yield from ((number, *one) for one in pending)
            pending = []


def _read_comments(texts: list[tuple[int, str]], crontab: Crontab) -> None:
    """Records the options in comments. An invalid one gets only a note, since it may have been written for people."""
    names: dict[int, tuple[str, Remark]] = {}
    for number, key, value, place in _option_comments(texts):
        statuses = {*map(int, re.findall("[0-9]+", value))} if _STATUSES.fullmatch(value) else set()
        if key == "name":
            names[number] = value, place
        elif key == "stderr" and value.lower() == "ignore":
            crontab.ignored_stderr.add(number)
        elif key == "harmless" and statuses and all(1 <= status <= 255 for status in statuses):
            crontab.harmless.setdefault(number, set()).update(statuses)
        else:
            form = "`# stderr: ignore`" if key == "stderr" else "`# harmless: 1, 24`, with exit statuses from 1 to 255"
            crontab.notes.append(replace(place, reason=f"this comment has no effect; the option is written {form}"))
    counts = Counter(name for name, _ in names.values())
    for number, (name, place) in names.items():
        if not _JOB_NAME.fullmatch(name):
            problem = "a name is one word of up to 120 letters, digits and _ . / + -"
        elif counts[name] > 1:
            problem = f"{counts[name]:,} lines have the name {name}"
        else:
            crontab.names[number] = name
            continue
        crontab.notes.append(replace(place, reason=f"this comment does not name the job: {problem}"))


class _Reader:
    """Parses a crontab line by line, and tracks the environment settings that apply to later lines."""

    def __init__(self, system: bool, dialect: str | None) -> None:
        self.crontab = Crontab()
        self._system = system
        self._dialect = dialect
        self._environment: dict[str, str] = {}
        self._copied_bytes = 0

    def read(self, number: int, text: str, *, has_line_end: bool) -> None:
        try:
            notes = self._parse_line(number, text)
        except _InvalidLine as error:
            self.crontab.refused.append(Remark(number, _printable(text), str(error)))
            return
        if not has_line_end and self._dialect in (None, "debian"):
            notes.append(
                "the last line has no line end; Debian's cron ignores such a file, so its jobs may never have run"
            )
        self.crontab.notes += [Remark(number, text, note) for note in notes]

    def _parse_line(self, number: int, text: str) -> list[str]:
        """Records a setting or a schedule line, and returns the notes about it. Raises _InvalidLine."""
        if _printable(text) != text:
            raise _InvalidLine("the line is not UTF-8 text; save as UTF-8, such as with iconv -f latin1 -t utf-8")
        if in_front := _SETTING_BEFORE_SCHEDULE.match(text):
            shown = in_front[1]
            raise _InvalidLine(f"{shown} belongs on a line of its own, before the schedule; or quote the whole value")
        if assignment := _parse_assignment(text):
            name, value = assignment
            self._environment[name] = value
            return list(_setting_notes(name, value, self._dialect))
        if _LIKE_A_SETTING.match(text):
            raise _InvalidLine("write a setting as NAME=value, without export, and with letters, digits and _ in NAME")
        return self._parse_entry(number, text)

    def _parse_entry(self, number: int, text: str) -> list[str]:
        notes = ["the leading - (do not log) is ignored; the worker logs every run"] if text[0] == "-" else []
        expression, rest = _split_schedule(text.removeprefix("-").lstrip() or text, system=self._system)
        user = None
        if self._system:
            user, rest = _first_word(rest)
            if not USER_NAME.match(user):
                raise _InvalidLine(f"expected a user name after the schedule, found {user[:60]!r}")
        if flags := _COMMAND_FLAGS.match(rest):
            notes.append(f"cron's option {flags[0].strip()} before the command is ignored")
            rest = rest[flags.end() :]
        if not rest:
            raise _InvalidLine("there is no command after the " + ("user name" if self._system else "schedule"))
        command, stdin = split_percent(rest, self._dialect)
        if not command.strip():
            raise _InvalidLine("the command is empty before its first %")
        self._copied_bytes += sum(len(name) + len(value) + _SETTING_BYTES for name, value in self._environment.items())
        if self._copied_bytes > _MAX_SETTINGS_MIB << 20:
            raise ValueError(
                f"each job holds a copy of the settings above it, and these copies exceed the limit of "
                f"{_MAX_SETTINGS_MIB} MiB at line {number}; split the file, or move settings into a script"
            )
        zone = "" if self._dialect == "debian" else self._environment.get("CRON_TZ", "")
        entry = Entry(number, text, expression, zone, user, command, stdin, dict(self._environment), rest)
        self.crontab.entries.append(entry)
        return [*notes, *_entry_notes(entry, self._dialect)]


def _setting_notes(name: str, value: str, dialect: str | None) -> Iterator[str]:
    if name in _ONLY_ENVIRONMENT and value:
        yield f"{name}: {_ONLY_ENVIRONMENT[name]}"
    if name == "CRON_TZ" and value and dialect is None:
        yield (
            "CRON_TZ sets the zone of the lines below, as in cronie. The cron of Debian and Ubuntu ignores it: "
            "for a file from there, give --dialect debian to keep the hours at which its jobs ran"
        )
    if name != "CRON_TZ" and name.upper() in ("CRON_TZ", "CRONTZ", "CRON_TIMEZONE", "TIMEZONE"):
        yield f"{name} does not set the zone of the schedules; write CRON_TZ"
    if re.search(r"\s#", value):
        yield f"the # and the text after it are part of the value of {name}, as in cron"
    if re.search(r"\$[{(A-Za-z]|(?:^|:)~/", value):
        yield f"$ and ~ in the value of {name} are not expanded, as in cron"
    if value.startswith(tuple("“”„‘’")):
        yield f"the curly quotes are part of the value of {name}; write straight quotes"


def _entry_notes(entry: Entry, dialect: str | None) -> Iterator[str]:
    if "~" in entry.expression:
        yield "~ becomes one fixed value of its range, which stays the same at each import"
    if dialect != "busybox" and "%" in re.sub(r"\\.", "", entry.written_command):
        yield (
            "the command ends before its first %, and the rest is its input; write \\% for a percent sign, "
            "or give --dialect busybox for a file of BusyBox or supercronic"
        )
    if dialect is None and entry.command != split_percent(entry.written_command, "cronie")[0]:
        yield "two backslashes become one, as in Debian's cron; --dialect cronie keeps both"
    if entry.written_command.endswith(" \\"):
        yield "a backslash does not continue the command on the next line; write the command on one line"


def split_percent(command: str, dialect: str | None = None) -> tuple[str, str]:
    """Splits a command at its first unescaped `%` into the command and its standard input; see crontab(5).

    `\\%` is a literal percent sign in both parts. Further unescaped `%` in the input become newlines. Debian's cron
    also turns two backslashes in the command into one (do_command.c). BusyBox passes the whole text to the shell.
    """
    if dialect == "busybox":
        return command, ""
    head: list[str] = []
    position = 0
    while position < len(command) and command[position] != "%":
        position = _take_character(command, position, head, escapable="%" if dialect == "cronie" else "%\\")
    body: list[str] = []
    position += 1
    while position < len(command):
        if command[position] == "%":
            body.append("\n")
            position += 1
        else:
            position = _take_character(command, position, body, escapable="%")
    text = "".join(body)
    if text and not text.endswith("\n"):
        text += "\n"
    return "".join(head), text


def _take_character(command: str, position: int, into: list[str], escapable: str) -> int:
    """Appends the character or backslash escape at `position` to `into`, and returns the next position.

    The backslash is dropped if the escaped character is in `escapable`.
    """
    if command[position] != "\\" or position + 1 == len(command):
        into.append(command[position])
        return position + 1
    into.append(command[position + 1] if command[position + 1] in escapable else command[position : position + 2])
    return position + 2


def _parse_assignment(text: str) -> tuple[str, str] | None:
    """Parses `NAME = value`, where either part may be quoted to keep spaces. Returns None for any other line."""
    match = _ASSIGNMENT.match(text)
    if match is None:
        return None
    name = next(group for group in match.groups()[:3] if group is not None)
    if not _VARIABLE_NAME.match(name):
        return None
    value = match.group(4)
    if value[:1] not in ("'", '"'):
        return name, value.rstrip()
    end = value.find(value[0], 1)
    if end < 0:
        raise _InvalidLine(f"the quote that begins the value of {name} is not closed")
    if value[end + 1 :].strip():
        raise _InvalidLine(f"there is text after the quoted value of {name}; a comment may not follow a setting")
    return name, value[1:end]


def _split_schedule(text: str, *, system: bool) -> tuple[str, str]:
    """Splits a line into its five-field cron expression and the rest. Raises _InvalidLine."""
    if _ANACRON_LINE.match(text):
        raise _InvalidLine(
            "the line has the form of an anacrontab (period, delay, name, command); write five fields, or @daily, "
            "@weekly or @monthly, and then the command. A missed run is caught up, as with anacron"
        )
    if text.startswith("@"):
        nickname, rest = _first_word(text)
        if nickname.lower() == "@reboot":
            raise _InvalidLine("@reboot: a cluster does not boot; keep this line in the host's own crontab")
        if nickname.lower() == "@every":
            raise _InvalidLine("a crontab has no intervals; use: raftsched job create shell.run --every DURATION")
        expression = _NICKNAMES.get(nickname.lower())
        if expression is None:
            raise _InvalidLine(f"unknown schedule {nickname}; known are {', '.join(_NICKNAMES)}")
        return expression, rest
    fields: list[str] = []
    rest = text
    while len(fields) < 5 and rest:
        word, rest = _first_word(rest)
        fields.append(word)
    if not re.match(r"[0-9*~]|H\b", fields[0]):
        raise _InvalidLine(f"not a schedule, a setting or a comment: a line may not begin with {fields[0][:60]!r}")
    if len(fields) < 5:
        raise _InvalidLine(f"a schedule has five fields, this line has {len(fields)}")
    if any(one.endswith(",") for one in fields):
        raise _InvalidLine("a blank ends a field; write lists without blanks, such as 1,3")
    if (extra := _EXTRA_FIELDS.match(rest)) and not _begins_with_name(rest, system=system):
        six = " ".join((*fields, _first_word(rest)[0]))
        cause = "seven fields, with seconds and a year" if extra[1] else "six fields, with seconds first or a year last"
        raise _InvalidLine(
            f"a crontab line has five fields, but this line has {cause}. Leave a year out; "
            f'for seconds use: raftsched job create shell.run --cron "{six}"'
        )
    return " ".join(fields), rest


def _begins_with_name(rest: str, *, system: bool) -> bool:
    """Whether `rest` starts with a user or program that merely looks like a sixth cron field, such as `mon`.

    A real sixth field would be followed by a user name or a command, not by arguments or by nothing.
    """
    word, after = _first_word(rest)
    return word.isalpha() and (not after or after.startswith(tuple("/[(" if system else "-<>|&;")))


def _first_word(text: str) -> tuple[str, str]:
    """Splits off the first word, and returns it with the rest. Both are "" for blank text."""
    words = text.split(None, 1)
    return (words[0] if words else "", words[1] if len(words) == 2 else "")
