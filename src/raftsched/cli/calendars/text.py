"""Reads calendars from plain text and CSV: each line holds a day, a range of days or a window, and perhaps a name.

A line that may hold a date is either read or refused. Only titles and headers above the first date are skipped.
"""

import csv
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import time, tzinfo

from raftsched.cli.calendars.content import CalendarContent
from raftsched.cli.reading.dates import MONTH, STAMP, Stamp, UnknownDateOrder, evident_order, plain, read_stamp
from raftsched.cli.reading.moments import is_relative

LINE_FORMS = "write a day as YYYY-MM-DD, a range of days as FIRST/LAST, or a window as START/END with times of day"

_MAX_COLUMNS = 200
_DELIMITERS = "\t;,|"
_THROUGH = r"(?:/|--?|\.\.\.?|…|~|to|until|through|bis|au|al)"
_RANGE = re.compile(rf" ?{_THROUGH} ?", re.IGNORECASE)
# A holiday's name may begin with a number: "2. Weihnachtstag", "2nd day of Christmas".
_ORDINAL_NAME = r"[12](?:\.|st|nd)[ ]\w*(?:tag|dag|day)"
# The patterns below look at a line in which each date that was read has been replaced by _READ.
_READ = "\0"
_UNREAD = re.compile(
    rf"""
      \d[-./]\d\d?[-./]\d | \d:\d\d | \d[ ]?[ap]m\b | \b\d\d?\.\d\d\b       # another date, or a time of day
    | (?:\d(?:\.|st|nd|rd|th)?|\d[ ]{MONTH})[ ]?(?:{_THROUGH}|&|\+|and)[ ]?\0   # 24-26 December 2030
    | \0[ ]?(?:{_THROUGH}|&|\+|and)[ ]?(?:{MONTH}[ ])?(?!{_ORDINAL_NAME})\d  # 2030-12-24/26
    | \0(?:/|\.\.|[.:]\d) | \0[ ]\d+-\d                                     # a window without a readable end
    """,
    re.VERBOSE | re.IGNORECASE,
)
_ZONE_ABBREVIATION = re.compile(r"\0 ?\(?[A-Z]{1,3}[TZ]\b")
# A title may name a year. Any other number may be part of a date in a form that is not known here.
_NUMBER_BUT_YEAR = re.compile(r"(?<![\da-zA-Z])(?!(?:19|20)\d\d(?!\d))\d")
_PART_OF_DATE = re.compile(rf"^\d|\d[-./]\d|\b{MONTH}\.? ?\d|\d {MONTH}")
_DATE_TITLE = re.compile(r"\b(?:dates?|day|datum|tag|data|dato|fecha|jour|ds)\b|日")
_START_TITLE = re.compile(r"\b(?:(?:dt)?starts?|begins?|beginn|from|first|von|début|debut|inicio)(?:date|datum)?\b")
_END_TITLE = re.compile(r"\b(?:(?:dt)?ends?|ende|to|until|last(?! (?:mod|upd|cha))|bis|fin)(?:date|datum)?\b")
_FLAG_TITLE = re.compile(r"holiday|feiertag|work|business|trading|\b(?:open|closed|off)\b")
_FLAGS = ({"true", "false"}, {"yes", "no"}, {"y", "n"}, {"t", "f"}, {"1", "0"}, {"ja", "nein"})
_LENGTH_TITLE = re.compile(r"\b(?:days|duration|length|tage|dauer)\b")


@dataclass(frozen=True)
class TextOptions:
    """The answers to the questions that a file can leave open."""

    zone: tzinfo | None = None
    date_order: str | None = None
    date_column: str | None = None


def read_text(text: str, options: TextOptions) -> CalendarContent:
    """Reads a file with Unix line ends. Raises ValueError, naming the line."""
    content = CalendarContent()
    lines = text.split("\n")
    header = _find_header(lines, options)
    if header is None and options.date_column:
        raise ValueError(f"the file has no header with the column {options.date_column!r}")
    entries = list(_table_entries(lines, *header, options, content) if header else _list_entries(lines, content))
    if not options.date_order and (
        order := evident_order(one for _, entry in entries for one in STAMP.finditer(entry))
    ):
        options = replace(options, date_order=order)
        first = "day" if order == "dmy" else "month"
        content.warnings.append(
            f"dates are read with the {first} first; to be explicit, write YYYY-MM-DD or give --date-order {order}"
        )
    for number, entry in entries:
        with _at_line(number):
            _add_entry(entry, options, content)
    if not content.days and not content.windows and any(map(_without_comment, lines)):
        raise ValueError(f"the file has no date: {LINE_FORMS}")
    return content


@contextmanager
def _at_line(number: int) -> Iterator[None]:
    try:
        yield
    except UnknownDateOrder as error:
        raise ValueError(f"line {number}: {error}, or give --date-order mdy or --date-order dmy") from None
    except ValueError as error:
        raise ValueError(f"line {number}: {error}") from None


def _without_comment(line: str) -> str:
    text = plain(line.partition("#")[0])
    return "" if text.startswith("//") else text


def _is_blank(text: str) -> bool:
    """Tells whether a line is empty, a row of empty cells, or a rule below a title."""
    return not any(character.isalnum() for character in text)


def _begins_with_date(text: str) -> bool:
    return STAMP.match(text.lstrip(" \"'-*•|,;=")) is not None


def _list_entries(lines: Sequence[str], content: CalendarContent) -> Iterator[tuple[int, str]]:
    entries = [(number, text) for number, line in enumerate(lines, 1) if not _is_blank(text := _without_comment(line))]
    dates_come_first = any(_begins_with_date(text) for _, text in entries)
    in_titles = True
    for number, text in entries:
        in_titles = in_titles and not _NUMBER_BUT_YEAR.search(text) and not is_relative(text)
        if in_titles:
            content.warnings.append(f"line {number} has no date and is skipped: {text[:60]}")
        elif dates_come_first and not _begins_with_date(text):
            # "Exported on 2030-01-05" is no holiday.
            raise ValueError(
                f"line {number}: {text[:60]!r} does not begin with a date, as other lines do: "
                "write YYYY-MM-DD first, or # before a comment"
            )
        else:
            yield number, text


def _title(cell: str) -> str:
    """Turns "StartDate" and "start_date" into "start date"."""
    return plain(re.sub(r"(?<=[a-z])(?=[A-Z])|[_\"]", " ", cell)).lower()


def _find_header(lines: Sequence[str], options: TextOptions) -> tuple[int, str] | None:
    """Returns the index and the delimiter of the line that names the columns, if the file has such a line."""
    header = None
    for index, line in enumerate(lines):
        delimiter = max(_DELIMITERS, key=line.count)
        if line.lstrip().startswith("#") and not line.startswith(f"#{delimiter}"):
            continue
        titles = [_title(cell) for cell in line.split(delimiter)]
        if STAMP.search(plain(line)) or _NUMBER_BUT_YEAR.match(line):
            if header or any(map(_begins_with_date, titles)):
                break
        elif _title(options.date_column or _READ) in titles or (
            sum(map(bool, titles)) > 1
            and not any(_PART_OF_DATE.search(title) for title in titles)
            and any(_DATE_TITLE.search(title) or _START_TITLE.search(title) for title in titles)
        ):
            # A title can look like a header, and a row of units has its header's delimiter.
            header = header if header and header[1] == delimiter else (index, delimiter)
    return header


def _table_entries(
    lines: Sequence[str], header: int, delimiter: str, options: TextOptions, content: CalendarContent
) -> Iterator[tuple[int, str]]:
    """Yields the date cells of each row, joined into the form that a line of a plain list has."""
    for number, line in enumerate(lines[:header], 1):
        if not _is_blank(_without_comment(line)):
            content.warnings.append(f"line {number} stands above the header and is skipped: {line[:60]}")
    (_, names), *rows = _rows(lines, header, delimiter)
    if len(names) > _MAX_COLUMNS:
        raise ValueError(f"line {header + 1}: the header has more than {_MAX_COLUMNS} columns; remove the unused ones")
    rows = [(number, row + [""] * (len(names) - len(row))) for number, row in rows if row != names]
    titles = [_title(name) for name in names]
    dated = [at for at in range(len(names)) if any(STAMP.match(row[at]) for _, row in rows)]
    starts = [at for at in dated if _START_TITLE.search(titles[at])]
    # An end column counts even if none of its dates can be read, so that its rows are refused and not cut short.
    ends = [
        at
        for at, title in enumerate(titles)
        if _END_TITLE.search(title) and any(re.search(r"\d", row[at]) and not _is_time(row[at]) for _, row in rows)
    ]
    if ends and not starts:
        starts = [at for at in dated if at not in ends]
    if not options.date_column:
        for at, title in enumerate(titles):
            _check_column(title, {row[at].lower() for _, row in rows} - {""}, has_ends=bool(ends))
    if options.date_column:
        if _title(options.date_column) not in titles:
            raise ValueError(f"line {header + 1}: the header has no column {options.date_column!r}")
        at = titles.index(_title(options.date_column))
        yield from ((number, row[at]) for number, row in rows)
    elif len(starts) == len(ends) == 1 and starts != ends:
        for number, row in rows:
            yield number, _span(dict(zip(titles, row, strict=False)), row[starts[0]], row[ends[0]], content)
    elif len(dated) > 1:
        raise ValueError(
            f"line {header + 1}: several columns hold dates ({', '.join(names[at][:30] for at in dated[:5])}); "
            "choose one with --date-column"
        )
    else:
        for number, row in rows:
            # Cells with times stay in, so that a row for a few hours is refused and not taken for the whole day.
            cells = [cell for at, cell in enumerate(row) if not dated or at in dated or _is_time(cell)]
            yield number, "; ".join(cells) if dated else ", ".join(cells)


def _check_column(title: str, cells: set[str], *, has_ends: bool) -> None:
    """Refuses a table whose dates alone do not tell the closed days."""
    otherwise = "or give --date-column to take one day from every row"
    if _FLAG_TITLE.search(title) and cells in _FLAGS:
        raise ValueError(f"the column {title[:30]!r} marks only some rows: remove the open days, {otherwise}")
    if not has_ends and _LENGTH_TITLE.search(title) and any(re.match(r"[2-9]|1\d", cell) for cell in cells):
        raise ValueError(f"the column {title[:30]!r} gives lengths: add a column named end, {otherwise}")


def _is_time(cell: str) -> bool:
    return re.match(r"\d\d?(?::\d\d| ?[apAP][mM]\b)", cell) is not None


def _span(row: dict[str, str], start: str, end: str, content: CalendarContent) -> str:
    """Joins the start and the end of a row, with their times of day if those have columns of their own."""
    times = [cell for title, cell in row.items() if _is_time(cell) and "reminder" not in title]
    if len(times) == 2:
        return f"{start} {times[0]}/{end or start} {times[1]}"
    if end not in ("", start) and ":" not in end:
        content.warnings.append("the day in the end column counts as part of each range")
    return "; ".join((start if end in ("", start) else f"{start}/{end}", *times))


def _rows(lines: Sequence[str], header: int, delimiter: str) -> Iterator[tuple[int, list[str]]]:
    below = ("" if line.lstrip().startswith("#") else line.rstrip(" ") for line in lines[header + 1 :])
    # Strict, because a quote that is never closed would swallow all rows after it.
    reader = csv.reader((lines[header].rstrip(" "), *below), delimiter=delimiter, skipinitialspace=True, strict=True)
    number = header + 1
    try:
        for row in reader:
            if not _is_blank("".join(row)):
                yield number, [plain(cell) for cell in row]
            number = header + reader.line_num + 1
    except csv.Error as error:
        raise ValueError(f"line {number}: the row is not valid CSV ({error}); check its quotes") from None


def _add_entry(text: str, options: TextOptions, content: CalendarContent) -> None:
    found = list(STAMP.finditer(text))
    stamps = [read_stamp(one, options.date_order) for one in found]
    rest = STAMP.sub(_READ, text)
    is_range = len(found) == 2 and _RANGE.fullmatch(text[found[0].end() : found[1].start()])
    if is_range:
        rest = text[: found[0].start()] + _READ + text[found[1].end() :]
    if not found or _UNREAD.search(rest):
        if relative := next(filter(is_relative, text.split("/", 1)), None):
            raise ValueError(f"{relative[:60]!r} is another time whenever the file is read: {LINE_FORMS}")
        raise ValueError(f"{text[:60]!r} cannot be read as a date: {LINE_FORMS}; # begins a comment")
    if is_range:
        if stamps[1].has_time and stamps[1].moment.tzinfo is None and _ZONE_ABBREVIATION.search(rest):
            raise ValueError("abbreviations of time zones are ambiguous: write a UTC offset, or give --tz")
        _add_range(stamps[0], stamps[1], options, content)
    elif len(stamps) == 1 or (len(stamps) > 2 and not rest.strip(f"{_READ}{_DELIMITERS} \"'")):
        for stamp in stamps:
            _add_day(stamp, content)
    else:
        raise ValueError(
            f"{text[:60]!r} has several dates: write one day a line (YYYY-MM-DD), or a range as FIRST/LAST"
        )


def _add_day(stamp: Stamp, content: CalendarContent) -> None:
    # Spreadsheets and databases add midnight to a day. "00:00-06:00" is rather a window than midnight with an offset.
    if stamp.moment.time() != time() or re.search(r" 0?0[:.]00 ?-|[ T]24[:.]00", stamp.text):
        raise ValueError(f"{stamp.text!r} is a single time: {LINE_FORMS}")
    content.add_days(stamp.moment.date(), stamp.moment.date())


def _add_range(start: Stamp, end: Stamp, options: TextOptions, content: CalendarContent) -> None:
    if end.has_time:
        content.add_window(start.instant(options.zone), end.instant(options.zone))
    elif start.has_time:
        content.add_window(start.instant(options.zone), end.instant(options.zone))
        content.warnings.append(
            f"the window from {start.text} ends when {end.text} begins; add 24:00 to include that day"
        )
    else:
        content.add_days(start.moment.date(), end.moment.date())
