"""Reduces an error to its *pattern*: the line that states the cause, with `*` in place of every value.

Values are quoted strings, paths, URLs, host names, numbers, times and ids. Three things look like values and are kept,
because they tell causes apart: status codes, names from the program or its schema, such as a missing column, and the
message in a JSON body or a structured log line.

The ids of failure groups and some alerts follow from these rules, so a change needs a new level. The expressions are
ASCII-only, because the nodes' Pythons may have different Unicode tables. They repeat no group possessively,
because Python 3.11.4 and earlier get that wrong.
"""

import re
from collections import Counter
from collections.abc import Sequence
from functools import lru_cache

# Only this much of a line is read, and only so many of the last lines of an output.
_READ_LENGTH = 1_000
_READ_LINES = 200
# An error message counts only if it is among this many of the last lines that say anything.
_LAST_LINES = 5
_BLANKS = " \t\r\n"
_FLAGS = re.ASCII | re.VERBOSE
# The first line of a command's error ends in one of these, if the command has written anything.
_HEADING, _CUT_HEADING = ", output:", ", the end of its output:"
# So many characters before the end of a shortened line are not compared.
_CUT_MARGIN = 16
# When two texts are compared, the lines with one pattern are counted up to this number.
COUNTED_LINES = 5

_ESCAPES = re.compile(r"\x1b(?:\[[0-?]*+[ -/]*+[@-~]|\][^\x07\x1b\n]*+(?:\x07|\x1b\\)?|[ -/]*+[0-~])?")
# What programs print after the cause: stack frames, excerpts of the source, hints and summaries.
_TRAILER = re.compile(
    r"""[ \t] | [^A-Za-z\x80-\U0010ffff]*+$
    | (?:\S+:[ ])? (?i:detail|hint|context|query|statement|note|line[ ]\d+) :[ ](?!.*(?:found|denied|such[ ]file))
    | Node\.js[ ]v\d | exit[ ]status[ ]\d+$ | rsync[ ]error: | make(?:\[\d+\])?:[ ] | Try[ ].*--help
    | npm[ ](?:ERR!|error)[ ](?:A[ ]complete[ ]log|[ ]) | More[ ]details[ ]here: | tar:[ ](?:Exiting|Error[ ]is|Child)
    """,
    _FLAGS,
)
_ERROR_MESSAGE = re.compile(
    r"(?i:error|exception|fatal|failed)\]?: | \b(?:ERROR|FATAL|CRITICAL)\b | Error[ ]\[ | ^curl:[ ]\("
    r"""| (?i: level"?[:=][ ]?"?(?:error|fatal) )""",
    _FLAGS,
)
# Matches more than _ERROR_MESSAGE: whatever tells a program's complaint from its progress and warnings.
TROUBLE = re.compile(
    r"""(?<!\b0[ ]) (?<!\bno[ ]) (?<!-) (?:error|fail) (?!\w*[:=][ ]?0\b) | fatal | denied | refused | unable | killed
    | abort | segmentation | cannot | can't | could[ ]not | couldn't | timed[ ]out | no[ ]such | no[ ]space
    | not[ ]found""",
    _FLAGS | re.IGNORECASE,
)
_GO_PANIC = ("panic: ", "fatal error: ")
_GRPC_STATUS = "\tstatus = StatusCode."

_CODE = r"""
    (?: (?i:status(?:[ _]?code)?|errno|error(?:[ _]?code)?|exit(?:ed[ ]with)?(?:[ ]code)?|signal|smtp
        |http(?:/[\d.]+)?)
        ["']?[ :=(]{1,3} -?\d{1,5}
      | (?i:code) ["']?[ :=(]{1,3} \d{1,3}
      | (?i:returned|responded(?:[ ]with)?|response|got|received) [ :\[]{1,3} [45]\d\d (?![ ][a-z]+s\b)
      | [45]\d\d (?=[ ](?:Client|Server|Bad|Unauthorized|Payment|Forbidden|Not|Method|Request|Conflict|Gone|Too
                       |Unprocessable|Internal|Service|Gateway)\b)
      | (?<=curl:[ ]\()\d+ | ^\(\d{3,4}(?=,) | SQLSTATE[ :=\[]{1,2}\w{5} | ORA-\d{5}
    ) (?![\w-]|\.\d)
"""
# A name with two digits in a row, such as that of a table's partition, counts as a value.
_NAME = r"[A-Za-z_@] (?:(?!\d\d)[\w.@/-]){0,80}"
_IN_PATH = r"""[^\s"'`()\[\]{}<>,;=]"""
_IN_WORD = r"[\w\x80-\U0010ffff-]"
_PARTS = re.compile(
    rf"""(?<![\w\x80-\U0010ffff\\-]) (?=[^ ]) (?:
        (?P<kept> {_CODE}
          | (?:[Cc]olumn|[Rr]elation|[Tt]able|constraint|[Mm]odule|module[ ]named|package|attribute|argument|property
              |function|method|type|import[ ]name|\(reading|\(setting) :?[ ] ["'`] {_NAME} ["'`]
          | (?:column:?|table:) [ ] [A-Za-z_.]++ (?!\w)
          | ["'`]? {_NAME} ["'`]? (?=[ ](?:object[ ](?:has|is)|is[ ]not[ ](?:defined|a[ ]function))\b)
          | (?:\w++\.)+ [A-Z][a-z]\w*+ (?![./-]) | StatusCode\.[A-Z_]++
          | (?i:i/o|input/output|tcp/ip|read/write) \b(?!/)
        )
      | (?P<field> ["']? (?i:err(?:or)?(?:_?(?:code|message|description))?|message|msg|reason|detail|code|status)
          (?:["']:[ ]?|=)
        ) (?P<message> "(?:[^"\\]|\\.)*" | '(?:[^'\\]|\\.)*' | (?:\d{{1,3}}+|[A-Za-z_]++) (?![\w./:@-]) )
      | (?P<quoted> '\[[^\]]*+\]' | b?'(?:[^'\\]|\\.|'(?=[a-z]))*' | b?"(?:[^"\\]|\\.)*" | `[^`']*+[`']
          | \u2018[^\u2019]*+\u2019 | \u201c[^\u201d]*+\u201d | \u00ab[^\u00bb]*+\u00bb | ["'].{{100,}}+
        )
      | (?P<before> (?:ENOTFOUND|EAI_AGAIN|host(?:name)?:|resolve[ ]hostname|dial[ ]tcp:[ ]lookup) [ ]
          | \([\w, ]++\)=(?=\() | [A-Za-z_-]++= (?![\s"'])
        ) (?: \([^)]*+\) | [^\s,;()]*[^\s,;():] )
      | (?:[0-9a-f]{{1,4}}+(?::[0-9a-f]{{1,4}}){{0,6}})? (?<![\])>]) :: (?:[0-9a-f]{{1,4}}\b[:.]?){{1,7}} (?<![:.])
      | (?<=\][ ]) args:[(\[] .*+  # Celery appends all of a task's arguments when its retries are used up.
      | [A-Za-z][\w+.-]{{0,20}}+:// [^\s"'<>]*[^\s"'<>:,.)]
      | (?:[A-Za-z]:(?=\\))? [^\s"'`()\[\]{{}}<>,;=:/\\]*+ [/\\] (?:{_IN_PATH}*(?!:){_IN_PATH})?
        (?:=[^\s"']*[^\s"':,)])?
      | (?<=:[ ]) [^:]{{1,200}}+ (?=:[ ]No[ ]such[ ]file)
      | [\w.+-]{{1,64}}+ @ [\w.-]++
      | {_IN_WORD}++ (?:\.{_IN_WORD}++)+
      | {_IN_WORD}++ (?=[ ]port[ ]\d | :\d{{2,5}}\b | :[ ](?i:no[ ]such[ ]file|is[ ]a[ ]directory|file[ ]exists))
      | (?:(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)(?:[a-z]{{0,3}}day)?,?[ ](?:\d+[ ])?)?
        (?:(?:Jan|Feb)(?:r?uary)?|Mar(?:ch)?|Apr(?:il)?|May|June?|July?|Aug(?:ust)?|(?:Sep|Oct|Nov|Dec)(?:t?[eo]m?ber)?)
        (?=[ ]+\d)
      | [A-Za-z_\x80-\U0010ffff-]*+ \d {_IN_WORD}*+
      | (?i:[a-f]{{8,}}+) \b | [a-z]{{2,5}}_ (?=[a-z]*+[A-Z]) [A-Za-z]{{10,}}+
    )""",
    _FLAGS,
)
_CODE_IN_QUOTES = re.compile(rf"(?<!\w) {_CODE}", _FLAGS)
# Joins the * of a date, an address or a list, and takes in a unit.
_JOINED = re.compile(r"\*(?:[-+:.,/ ]{0,2}\*)*(?: ?(?:[kKMGT]i?B|bytes?|ms|s|seconds?|minutes?)\b)?", re.ASCII)
_SPACES = re.compile(r"[\x00-\x20]+")


def cause_line(error: str) -> str:
    """Returns the line of an error that states its cause, without colours.

    That is the first line. If it ends in a colon, as before a command's output or a traceback, the most telling of the
    other lines is appended.
    """
    first, _, rest = _ESCAPES.sub("", error).strip(_BLANKS).partition("\n")
    first = first.rstrip(_BLANKS)
    if rest and first.endswith(":"):
        # Whether a command's output was cut says nothing about the cause.
        first = f"{first.replace(_CUT_HEADING, _HEADING)} {_telling_line(rest)}"
    return first[:_READ_LENGTH]


def _telling_line(output: str) -> str:
    # A carriage return starts a line over, as in a progress bar.
    lines = [line.rstrip(_BLANKS).rpartition("\r")[2][:_READ_LENGTH] for line in output.split("\n")[-_READ_LINES:]]
    if panic := next((line for line in lines if line.startswith(_GO_PANIC)), ""):
        return panic
    if lines[-1] == ">" and (status := next((line for line in lines if line.startswith(_GRPC_STATUS)), "")):
        return status.lstrip(_BLANKS)
    # A Python exception ends its traceback, and its class need not look like an error.
    if "Traceback (most recent call last):" in lines[:-1] and lines[-2].startswith("  "):
        return lines[-1].lstrip(_BLANKS)
    last = [line for line in lines if not _TRAILER.match(line)][: -_LAST_LINES - 1 : -1]
    return next(filter(_ERROR_MESSAGE.search, last), last[0] if last else lines[-1].lstrip(_BLANKS))


def worst_line(lines: Sequence[str]) -> int:
    """Returns the position of the last line that reads most like an error, or else of the last line."""
    ranks = [(bool(TROUBLE.search(line)), bool(_ERROR_MESSAGE.search(line)), at) for at, line in enumerate(lines)]
    return max(ranks, default=(False, False, -1))[2]


def warning_line(warning: str) -> str:
    """Returns the line that stands for what a successful command has written to standard error."""
    lines = warning.split("\n")
    return lines[worst_line(lines)]


def numbered_patterns(text: str) -> dict[tuple[str, int], str]:
    """Returns the lines of a command's error or warning, by their pattern and their number among the lines with it.

    A worker shortens long output, and the place of the cut moves with the lengths of values. So a line that may have
    lost its beginning is left out.
    """
    lines = _lines(text)
    if text.partition("\n")[0].endswith(_CUT_HEADING):
        del lines[1:2]
    return _numbered(lines)


def new_lines(text: str, previous_text: str) -> dict[tuple[str, int], str]:
    """Returns those `numbered_patterns` that the previous text lacks.

    A line that has lost its end is compared only by its beginning.
    """
    known = _numbered(_lines(previous_text))

    def begins_known(line: str) -> bool:
        beginning = without_values(line[:-_CUT_MARGIN].rpartition(" ")[0]) if line.endswith("…") else ""
        return bool(beginning) and any(pattern.startswith(beginning) for pattern, _ in known)

    return {key: line for key, line in numbered_patterns(text).items() if key not in known and not begins_known(line)}


def last_of_each_pattern(lines: Sequence[str], most: int) -> list[str]:
    """Keeps the last `most` lines with each pattern, in their order."""
    return [*_numbered(lines[::-1], most).values()][::-1]


def _numbered(lines: Sequence[str], most: int = COUNTED_LINES) -> dict[tuple[str, int], str]:
    counts, numbered = Counter[str](), {}
    for line in filter(None, lines):
        pattern = without_values(line[:_READ_LENGTH])
        counts[pattern] += 1
        if counts[pattern] <= most:
            numbered[pattern, counts[pattern]] = line
    return numbered


def _lines(text: str) -> list[str]:
    return [line.strip(_BLANKS)[:_READ_LENGTH] for line in text.replace(_CUT_HEADING, _HEADING, 1).split("\n")]


@lru_cache(maxsize=1_024)
def without_values(line: str) -> str:
    return _JOINED.sub("*", _PARTS.sub(_replacement, _SPACES.sub(" ", line))).replace("[*]:*", "*")


def _replacement(found: re.Match[str]) -> str:
    if message := found["message"]:
        # Each level of nesting uses up a kind of quote, so the recursion is shallow.
        text = without_values(message[1:-1].replace('\\"', "'")) if message[0] in "\"'" else message
        return f"{found['field']}{text}"
    # Some libraries quote the error that they wrap, as in "Client error '404 Not Found' for url".
    if found["quoted"] and (code := _CODE_IN_QUOTES.search(found["quoted"])):
        return code[0]
    return found["kept"] or f"{found['before'] or ''}*"
