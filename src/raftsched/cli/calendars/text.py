"""Parses plain-text and CSV calendar files, which list the times at which schedules must not fire.

Each line has a day, a range of days or a window (a period between two times of day), and optionally a name. A line that
may contain a date is either parsed or rejected, never skipped silently. Only headings and headers above the first date
are skipped.
"""

import csv
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import date, tzinfo

from raftsched.cli.calendars.content import CalendarContent
from raftsched.cli.calendars.split_dates import with_whole_dates
from raftsched.cli.calendars.status_columns import find_ambiguities, is_region
from raftsched.cli.calendars.table import (
    DELIMITERS,
    END_TITLE,
    NUMBER_BUT_YEAR,
    START_TITLE,
    Condition,
    Table,
    begins_with_date,
    find_header,
    has_whole_dates,
    is_blank,
    is_time,
    listed,
    table_below,
    table_without_header,
    title_of,
)
from raftsched.cli.parsing.dates import (
    DATE_PATTERN,
    MONTH,
    ParsedDate,
    UnknownDateOrder,
    normalize_text,
    parse_date_match,
    unsupported_date_hint,
)
from raftsched.cli.parsing.periods import RANGE_SIGN, THROUGH, is_day, order_of, window_between
from raftsched.cli.parsing.times import is_relative

LINE_FORMS = "write a day as YYYY-MM-DD, a range of days as FIRST/LAST, or a window as START/END with times of day"

_MAX_LINES = 500_000
# This limit allows all days of a calendar to be on one line.
_MAX_LINE_LENGTH = 100_000
# A holiday's name may begin with a number: "2. Weihnachtstag", "2nd day of Christmas".
_ORDINAL_NAME = r"[12](?:\.|st|nd)[ ]\w*(?:tag|dag|day)"
# `_add_entry` replaces each recognized date in a line by this placeholder. The patterns below then search the rest for
# leftovers that would change the meaning.
_PARSED = "\0"
_LEFTOVER = re.compile(
    rf"""
      \d[-./]\d\d?[-./]\d | \d:\d\d | \d[ ]?[ap]m\b | \b\d\d?\.\d\d\b       # another date, or a time of day
    | (?:\d(?:\.|st|nd|rd|th)?|\d[ ]{MONTH})[ ]?(?:{THROUGH}|&|\+|and)[ ]?\0   # 24-26 December 2030
    | \0[ ]?(?:{THROUGH}|&|\+|and)[ ]?(?:{MONTH}[ ])?(?!{_ORDINAL_NAME})\d  # 2030-12-24/26
    | \0(?:/|\.\.|[.:]\d) | \0[ ]\d+-\d                                     # a window without a readable end
    """,
    re.VERBOSE | re.IGNORECASE,
)
_MONTH_COLUMN = re.compile(rf"(?:^|[{DELIMITERS}]) ?{MONTH}[{DELIMITERS}]", re.IGNORECASE)
_ZONE_ABBREVIATION = re.compile(r"\0 ?\(?[A-Z]{1,3}[TZ]\b")


@dataclass(frozen=True)
class TextOptions:
    """The command-line options that resolve ambiguities in a text or CSV calendar file."""

    zone: tzinfo | None = None
    date_order: str | None = None
    date_column: str | None = None
    end_column: str | None = None
    where: Sequence[Condition] = ()
    every_row: bool = False


def read_text(text: str, options: TextOptions) -> CalendarContent:
    """Reads a file with Unix line ends. Raises ValueError, naming the line."""
    content = CalendarContent()
    lines = _lines(text)
    whole = _table(lines, options, content)
    # Without a header, whole lines are parsed and tabs count as spaces, so "25<tab>Dec<tab>2030" needs no joining.
    first_line = _without_comment(lines[next(iter(whole.rows), 1) - 1])
    if not options.date_column and (any(whole.names) or not DATE_PATTERN.search(first_line)):
        whole = with_whole_dates(whole, options.date_order, content.warnings.append)
    table = whole.where(options.where)
    entries, has_ends = _entries(table, lines, options, content)
    if not options.date_order and (order := order_of(set(entries.values()))):
        options = replace(options, date_order=order)
        first = "day" if order == "dmy" else "month"
        content.warnings.append(
            f"dates are read with the {first} first; to be explicit, write YYYY-MM-DD or give --date-order {order}"
        )
    periods: dict[str, tuple[date, date]] = {}
    for number, entry in entries.items():
        if entry not in periods:
            with _at_line(number):
                periods[entry] = _add_entry(entry, options, content)
    if not entries and any(map(_without_comment, lines)):
        raise ValueError(f"the file has no date: {LINE_FORMS}")
    regions = [at for at in {table.column(one.column) for one in options.where} if is_region(table, at)]
    for at in regions:
        if "" in whole.cells(at) and "" not in table.cells(at):
            label = table.label(at)
            content.warnings.append(f"rows without {label!r} are excluded; --where '{label}=' adds them")
    has_chosen_rows = options.every_row or any(table.column(one.column) not in regions for one in options.where)
    if entries and not has_chosen_rows:
        for ambiguity in find_ambiguities(
            table, {number: periods[entry] for number, entry in entries.items()}, has_ends=has_ends
        ):
            # An ambiguity is a sign that not every row of the table is one closed day. A strong sign, such as a
            # column of statuses or lengths, is fatal: it rejects the file. But with --date-column the user has asked
            # for one day from every row, so every ambiguity is only a warning.
            if ambiguity.is_fatal and not options.date_column:
                raise ValueError(ambiguity.message)
            content.warnings.append(ambiguity.message)
    return content


def _lines(text: str) -> list[str]:
    if text.count("\n") > _MAX_LINES:
        raise ValueError(f"the file has more than {_MAX_LINES:,} lines, the limit; remove the unused rows")
    lines = text.split("\n")
    for number, line in enumerate(lines, 1):
        if len(line) > _MAX_LINE_LENGTH:
            raise ValueError(f"line {number} is longer than {_MAX_LINE_LENGTH:,} characters, the limit")
    return lines


@contextmanager
def _at_line(number: int) -> Iterator[None]:
    try:
        yield
    except UnknownDateOrder as error:
        raise ValueError(f"line {number}: {error}, or give --date-order mdy or --date-order dmy") from None
    except ValueError as error:
        raise ValueError(f"line {number}: {error}") from None


def _without_comment(line: str) -> str:
    text = normalize_text(line.partition("#")[0])
    return "" if text.startswith("//") else text


def _table(lines: Sequence[str], options: TextOptions, content: CalendarContent) -> Table:
    try:
        header = find_header(lines, options.date_column)
        if header is None:
            return table_without_header(dict(_list_lines(lines, content)))
    except csv.Error as error:
        raise ValueError(f"the file is not valid CSV ({error})") from None
    for number, line in enumerate(lines[: header[0]], 1):
        if not is_blank(_without_comment(line)):
            content.warnings.append(f"line {number} stands above the header and is skipped: {line[:60]}")
    return table_below(lines, *header)


def _list_lines(lines: Sequence[str], content: CalendarContent) -> Iterator[tuple[int, str]]:
    entries = [(number, text) for number, line in enumerate(lines, 1) if not is_blank(text := _without_comment(line))]
    dates_come_first = any(begins_with_date(text) for _, text in entries)
    has_dates = dates_come_first or has_whole_dates(lines)
    in_titles = True
    for number, text in entries:
        in_titles = in_titles and not NUMBER_BUT_YEAR.search(text) and not is_relative(text)
        # "n/a,Jan,2030" is a row that lacks its day, not a heading.
        if in_titles and (has_dates or not _MONTH_COLUMN.search(lines[number - 1])):
            content.warnings.append(f"line {number} has no date and is skipped: {text[:60]}")
        elif dates_come_first and not begins_with_date(text):
            # A line such as "Exported on 2030-01-05" must not become a holiday.
            advice = unsupported_date_hint(text) or "write YYYY-MM-DD first, or # before a comment"
            raise ValueError(f"line {number}: {text[:60]!r} does not begin with a date, as other lines do: {advice}")
        else:
            yield number, lines[number - 1].partition("#")[0]


def _entries(
    table: Table, lines: Sequence[str], options: TextOptions, content: CalendarContent
) -> tuple[dict[int, str], bool]:
    """Returns the date cells of each row as one text, by line number, and whether the table has an end column.

    Each text has the form of a line in a plain list, such as "2030-12-24/2030-12-26".
    """
    if options.date_column and not options.end_column:
        at = table.column(options.date_column)
        entries = {number: row[at] for number, row in table.rows.items() if row[at]}
        if skipped := [number for number in table.rows if number not in entries]:
            content.warnings.append(
                f"rows without a date in {table.label(at)!r} are skipped: {len(skipped):,}, from line {skipped[0]} on"
            )
        return entries, False
    if not any(table.names) and not options.end_column:
        return {number: _without_comment(lines[number - 1]) for number in table.rows}, False
    titles = [title_of(name) for name in table.names]
    dated = [at for at in range(len(titles)) if any(map(DATE_PATTERN.match, table.cells(at)))]
    starts, ends = _starts_and_ends(table, dated, options)
    if len(starts) == len(ends) == 1 and starts != ends:
        rows = table.rows.items()
        return {number: _period(titles, row, row[starts[0]], row[ends[0]], content) for number, row in rows}, True
    if len(dated) > 1 or options.end_column:
        raise ValueError(
            f"{'several' if len(dated) > 1 else 'too few'} columns hold dates "
            f"({listed([table.label(at) for at in dated])}); choose one with --date-column, "
            "and add --end-column if another holds the last day of each range"
        )
    # Cells with a time of day are kept in the text, where `_add_entry` rejects them. If they were dropped, a row that
    # covers a few hours would close the whole day.
    return {
        number: "; ".join(cell for at, cell in enumerate(row) if at in dated or is_time(cell))
        if dated
        else ", ".join(row)
        for number, row in table.rows.items()
    }, False


def _starts_and_ends(table: Table, dated: list[int], options: TextOptions) -> tuple[list[int], list[int]]:
    titles = [title_of(name) for name in table.names]
    # A column with a title such as "end" counts even if none of its dates can be parsed. Its rows are then rejected,
    # instead of being shortened to their first day.
    ends = [
        at
        for at, title in enumerate(titles)
        if END_TITLE.search(title) and any(re.search(r"\d", cell) and not is_time(cell) for cell in table.cells(at))
    ]
    if options.end_column:
        ends = [table.column(options.end_column)]
    if options.date_column:
        return [table.column(options.date_column)], ends
    return [at for at in dated if START_TITLE.search(titles[at])] or [at for at in dated if at not in ends], ends


def _period(titles: list[str], row: list[str], start: str, end: str, content: CalendarContent) -> str:
    """Joins a row's start and end into "START/END", including their times of day if those are in separate columns."""
    times = [cell for title, cell in zip(titles, row, strict=False) if is_time(cell) and "reminder" not in title]
    if len(times) == 2:
        return f"{start} {times[0]}/{end or start} {times[1]}"
    if end not in ("", start) and ":" not in end:
        content.warnings.append("the day in the end column counts as part of each range")
    return "; ".join((start if end in ("", start) else f"{start}/{end}", *times))


def _add_entry(text: str, options: TextOptions, content: CalendarContent) -> tuple[date, date]:
    """Adds the days or the window of one line, and returns its first and its last day."""
    found = list(DATE_PATTERN.finditer(text))
    dates = [parse_date_match(one, options.date_order) for one in found]
    rest = DATE_PATTERN.sub(_PARSED, text)
    is_range = len(found) == 2 and RANGE_SIGN.fullmatch(text[found[0].end() : found[1].start()])
    if is_range:
        rest = text[: found[0].start()] + _PARSED + text[found[1].end() :]
    if not found or _LEFTOVER.search(rest):
        if relative := next(filter(is_relative, text.split("/", 1)), None):
            raise ValueError(f"{relative[:60]!r} depends on when the file is read: {LINE_FORMS}")
        advice = unsupported_date_hint(rest) or f"{LINE_FORMS}; # begins a comment"
        raise ValueError(f"{text[:60]!r} cannot be read as a date: {advice}")
    if is_range:
        if dates[1].has_time and dates[1].moment.tzinfo is None and _ZONE_ABBREVIATION.search(rest):
            raise ValueError("abbreviations of time zones are ambiguous: write a UTC offset, or give --tz")
        _add_range(dates[0], dates[1], options, content)
    elif len(dates) == 1 or (len(dates) > 2 and not rest.strip(f"{_PARSED}{DELIMITERS} \"'")):
        for parsed in dates:
            if not is_day(parsed):
                raise ValueError(f"{parsed.text!r} is a single time: {LINE_FORMS}")
            content.add_days(parsed.moment.date(), parsed.moment.date())
    else:
        raise ValueError(
            f"{text[:60]!r} has several dates: write one day a line (YYYY-MM-DD) or a range as FIRST/LAST, "
            "or choose columns by their numbers with --date-column and --end-column"
        )
    return dates[0].moment.date(), dates[-1].moment.date()


def _add_range(start: ParsedDate, end: ParsedDate, options: TextOptions, content: CalendarContent) -> None:
    if start.has_time or end.has_time:
        content.add_window(*window_between(start, end, options.zone, "--tz", content.warnings.append))
    else:
        content.add_days(start.moment.date(), end.moment.date())
