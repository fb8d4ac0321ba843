"""Opens a calendar file for `calendar put` and `schedule next`, and picks the parser by the file's content."""

import re
from datetime import UTC, datetime
from pathlib import Path

import click

from raftsched.cli.calendars.content import CalendarContent
from raftsched.cli.calendars.coverage import coverage_warning
from raftsched.cli.calendars.table import parse_condition
from raftsched.cli.calendars.text import TextOptions, read_text
from raftsched.cli.option_groups import option_group
from raftsched.cli.parsing.dates import DATE_ORDERS
from raftsched.cli.parsing.input_warnings import warn
from raftsched.cli.parsing.text_files import read_file, with_unix_line_ends
from raftsched.cli.parsing.values import Keyword, click_type
from raftsched.common.saved_text import decode_text

# An exported calendar takes one or two KiB for each event.
_MAX_FILE_MIB = 16
_SHOWN_WARNINGS = 10
_KINDS = "a calendar file is iCalendar (.ics), CSV, or text with one day a line as YYYY-MM-DD"
_OTHER_FORMATS = (
    (re.compile(r'\s*(?:\{|\[\s*["{\[\]])'), "JSON", "extract the days first, for example with jq -r '.[].date'"),
    (re.compile(r"\s*<"), "HTML or XML", "download or export the calendar itself"),
)
# The first bytes of .xlsx and .ods, .xls, and PDF files.
_BINARY_STARTS = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"%PDF")
# iCalendar folds long lines by bytes, so a fold may split a character (RFC 5545, 3.1).
_FOLD_IN_CHARACTER = re.compile(rb"(?<=[\x80-\xff])[\r\n]++[ \t](?=[\x80-\xbf])")

# Each option's value goes into the TextOptions field of the same name.
text_options = option_group(
    click.option(
        "--date-order",
        type=Keyword(DATE_ORDERS),
        help="Read a calendar file's dates such as 01/02/2030 with the day first (dmy) or the month first (mdy).",
    ),
    click.option("--date-column", metavar="COLUMN", help="Take the days from this column: a name, or a number from 1."),
    click.option("--end-column", metavar="COLUMN", help="Take the last day of each range from this column."),
    click.option(
        "--where",
        type=click_type(parse_condition, "condition"),
        multiple=True,
        metavar="COLUMN=VALUE",
        help="Keep only rows with this value; COLUMN!=VALUE drops them instead. Repeat for several values or columns. "
        "For iCalendar, COLUMN is a property such as CATEGORIES.",
    ),
    click.option(
        "--every-row",
        is_flag=True,
        help="Treat every row as a closed day, even if the file seems to have an open/closed column.",
    ),
)


def read_calendar(file: Path, options: TextOptions) -> CalendarContent:
    """Parses a file, or standard input for "-", and queues its warnings for printing. Raises BadParameter."""
    try:
        content = parse_calendar(read_file(file, _MAX_FILE_MIB), options)
    except ValueError as error:
        raise click.BadParameter(f"{file}: {error}", param_hint="'FILE'") from None
    warnings = list(dict.fromkeys(content.warnings))
    if len(warnings) > _SHOWN_WARNINGS:
        warnings[_SHOWN_WARNINGS:] = [f"{len(warnings) - _SHOWN_WARNINGS} more warnings are not shown"]
    for warning in filter(None, (*warnings, coverage_warning(content.days, content.windows))):
        warn(f"{file}: {warning}")
    return content


def parse_calendar(content: bytes, options: TextOptions) -> CalendarContent:
    """Reads the content of a calendar file. Raises ValueError, naming the line or the event."""
    if content.startswith(_BINARY_STARTS):
        raise ValueError(f"the file is not text, but {_KINDS}; save a spreadsheet as CSV first")
    text = with_unix_line_ends(decode_text(_FOLD_IN_CHARACTER.sub(b"", content)))
    if not text or text.isspace():
        # An empty file usually means that the program which should have written it failed.
        raise ValueError("the file is empty; to make a calendar without days, give a file that holds only a comment")
    if re.search(r"(?:^|\A\s+)BEGIN:V(?:CALENDAR|EVENT)", text, re.IGNORECASE | re.MULTILINE):
        # Imported here, because the library would slow down the start of every command.
        from raftsched.cli.calendars.ics import read_ics
        from raftsched.cli.calendars.ics_filter import EventFilter

        wanted = EventFilter(options.where, every_event=options.every_row)
        return read_ics(text, options.zone, datetime.now(UTC).year, wanted)
    for pattern, name, advice in _OTHER_FORMATS:
        if pattern.match(text):
            raise ValueError(f"the file is {name}, but {_KINDS}; {advice}")
    return read_text(text, options)
