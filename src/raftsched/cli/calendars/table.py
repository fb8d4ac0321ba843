"""Splits a text or CSV calendar file into rows and columns, and filters the rows by --where.

The delimiter and the header line are detected from the content. `text.py` then parses the dates in the rows.
"""

import csv
import re
import unicodedata
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from raftsched.cli.parsing.dates import DATE_PATTERN, MONTH, normalize_text, unsupported_date_hint

DELIMITERS = "\t;,|"
# Matches a number other than a year. A heading, which is skipped, may mention a year. A line with any other number may
# contain a date in an unsupported format, so it must not be skipped.
NUMBER_BUT_YEAR = re.compile(r"(?<![\da-zA-Z])(?!(?:19|20)\d\d(?!\d))\d")
START_TITLE = re.compile(r"\b(?:(?:dt)?starts?|begins?|beginn|from|first|von|début|debut|inicio)(?:date|datum)?\b")
END_TITLE = re.compile(r"\b(?:(?:dt)?ends?|ende|to|until|last(?! (?:mod|upd|cha))|bis|fin)(?:date|datum)?\b")
DATE_TITLE = re.compile(r"\b(?:dates?|day|datum|tag|data|dato|fecha|jour|ds)\b|日")
# The cells of a date that is split over columns. Group 1 is the cell without a suffix, as in "25th" or "25.0".
YEAR_CELL, MONTH_CELL, DAY_CELL = (
    re.compile(rf"({value})(?:\.0*|st|nd|rd|th|[年月日년월일])?", re.IGNORECASE | re.ASCII)
    for value in (r"(?:19|2[01])\d\d", rf"\d\d?|{MONTH}", r"\d\d?")
)

_MAX_COLUMNS = 200
_MAX_CELLS = 4_000_000
_MAX_TITLE_LINES = 1_000
_COMPARED_ROWS = 5
_SHOWN_VALUES = 8
_PART_OF_DATE = re.compile(rf"^\d|\d[-./]\d|\b{MONTH}\.? ?\d|\d {MONTH}")


@dataclass(frozen=True)
class Condition:
    """One --where option: the cell in `column` must match `value`, or must not match it if `negated`."""

    column: str
    value: str
    negated: bool = False


@dataclass(frozen=True)
class Table:
    """The cells of a calendar file. `rows` maps line numbers to rows, which are padded to the header's width.

    `names` has the column names, which are empty strings if there is no header. A table that is not `delimited` is a
    plain list with two columns: the whole line, and the line without its dates.
    """

    names: list[str]
    rows: dict[int, list[str]]
    delimited: bool = True

    def cells(self, at: int) -> list[str]:
        return [row[at] for row in self.rows.values()]

    def label(self, at: int) -> str:
        """Returns the column's name, or its number if the name is missing or hard to type."""
        name = self.names[at]
        return name if re.fullmatch(r"[\w ./()?-]{1,40}", name) and self.column(name) == at else str(at + 1)

    def column(self, label: str) -> int:
        """Returns the index of the column that `label` names, by name or by 1-based number. Raises ValueError."""
        titles = [title_of(name) for name in self.names]
        if title_of(label) and title_of(label) in titles:
            return titles.index(title_of(label))
        if label in (str(at + 1) for at in range(len(titles))):
            return int(label) - 1
        known = f"one of {listed(self.names)}, or " if any(self.names) else ""
        raise ValueError(f"the file has no column {label[:60]!r}; give {known}a number from 1 to {len(titles)}")

    def where(self, conditions: Sequence[Condition], row_term: str = "row", column_term: str = "column") -> "Table":
        """Returns the table with only the rows that meet the conditions. Raises ValueError if none does.

        Several values for one column are alternatives. Conditions on different columns, and negated ones, must all
        hold. The two terms are for error messages.
        """
        kept = set(self.rows)
        wanted: dict[int, set[int]] = {}
        for condition in conditions:
            at, value = self.column(condition.column), _folded(normalize_text(condition.value))
            matching = {number for number, row in self.rows.items() if _matches(_folded(row[at]), value)}
            if not matching and value:
                raise ValueError(
                    f"no {row_term} has {condition.value[:60]!r} in the {column_term} {self.label(at)!r}, "
                    f"which holds {listed(self.cells(at))}; correct --where"
                )
            if condition.negated:
                kept -= matching
            else:
                wanted.setdefault(at, set()).update(matching)
        kept = kept.intersection(*wanted.values())
        if conditions and not kept:
            raise ValueError(f"no {row_term} meets all conditions of --where")
        return replace(self, rows={number: row for number, row in self.rows.items() if number in kept})


def parse_condition(text: str) -> Condition:
    """Reads COLUMN=VALUE or COLUMN!=VALUE. Raises ValueError."""
    column, equals, value = text.partition("=")
    if not equals or not column.removesuffix("!").strip():
        raise ValueError(f"{text[:60]!r} is not COLUMN=VALUE or COLUMN!=VALUE")
    return Condition(column.removesuffix("!").strip(), value, column.endswith("!"))


def _folded(value: str) -> str:
    """Normalizes a value for comparison: ignores case, Unicode compatibility forms and a final full stop."""
    folded = unicodedata.normalize("NFKC", value).casefold()
    return folded.removesuffix(".") or folded


def _matches(cell: str, value: str) -> bool:
    """Whether the cell equals `value`, or is a list that contains it, such as "NSW|VIC" for two states."""
    return cell == value or bool(value and value in (item.strip(" '\"[]") for item in re.split("[,;|]", cell)))


def listed(values: Sequence[str]) -> str:
    """Formats the first few distinct values for a message."""
    different = list(dict.fromkeys(values))
    shown = ", ".join(repr(value[:30]) for value in different[:_SHOWN_VALUES])
    return shown + (f" and {len(different) - _SHOWN_VALUES:,} more" if len(different) > _SHOWN_VALUES else "")


def title_of(name: str) -> str:
    """Turns "StartDate" and "start_date" into "start date"."""
    return normalize_text(re.sub(r"(?<=[a-z])(?=[A-Z])|[_\"]", " ", name)).lower()


def is_blank(text: str) -> bool:
    """Whether a line has no letters or digits: it is empty, a row of empty cells, or a horizontal rule."""
    return re.search(r"[^\W_]", text) is None


def is_time(cell: str) -> bool:
    return re.match(r"\d\d?(?::\d\d| ?[apAP][mM]\b)", cell) is not None


def begins_with_date(text: str) -> bool:
    return DATE_PATTERN.match(text.lstrip(" \"'-*•|,;=")) is not None


def has_whole_dates(lines: Sequence[str]) -> bool:
    return any(DATE_PATTERN.search(normalize_text(line.partition("#")[0])) for line in lines)


def has_date_parts(cells: Sequence[str]) -> bool:
    """Whether a row has cells that may be a year, a month and a day."""
    is_possible = any(map(YEAR_CELL.fullmatch, cells)) and any(map(DAY_CELL.fullmatch, cells))
    return is_possible and sum(MONTH_CELL.fullmatch(cell) is not None for cell in cells) > 1


def find_header(lines: Sequence[str], date_column: str | None) -> tuple[int, str] | None:
    """Returns the line index and the delimiter of the header, or None if the file has no header.

    A line is the header if one of its cells is a known title for dates, or if it is directly above the first date and
    has as many cells as the rows.
    """
    header = above = None
    for index, line in enumerate(lines[:_MAX_TITLE_LINES]):
        delimiter = max(DELIMITERS, key=line.count)
        if is_blank(line) or (_is_comment(line) and not line.startswith(f"#{delimiter}")):
            continue
        titles = [title_of(cell) for cell in line.split(delimiter, _MAX_COLUMNS)]
        is_split = has_date_parts(titles)
        if is_split or DATE_PATTERN.search(normalize_text(line)) or NUMBER_BUT_YEAR.match(line):
            if not header and above and _fits(lines[above[0]], lines[index : index + _COMPARED_ROWS], above[1]):
                return above
            # Above whole dates, a line such as "Report,2030,1,12" is a heading.
            is_row = is_split and not has_whole_dates(lines[index : index + _COMPARED_ROWS * 2])
            if header or is_row or any(map(begins_with_date, titles)):
                break
            continue
        has_titles = sum(map(bool, titles)) > 1 and not any(map(_PART_OF_DATE.search, titles))
        above = (index, delimiter) if has_titles else None
        if (date_column and title_of(date_column) in titles) or (
            has_titles and any(DATE_TITLE.search(title) or START_TITLE.search(title) for title in titles)
        ):
            # Of two lines that look like the header, the later one wins only if its delimiter differs: the earlier one
            # was then a heading above the table. With the same delimiter, the later line is a second header row, such
            # as one of units.
            header = header if header and header[1] == delimiter else (index, delimiter)
    return header


def _fits(header: str, lines: Sequence[str], delimiter: str) -> bool:
    """Whether `header` has as many cells as the data rows in `lines`, and the first row contains a date."""
    rows = [_split(line, delimiter) for line in lines if DATE_PATTERN.search(line) or line is lines[0]]
    width = len(_split(header, delimiter))
    dates = sum(bool(DATE_PATTERN.match(cell) or unsupported_date_hint(cell)) for cell in rows[0][:_MAX_COLUMNS])
    # Rows may omit empty trailing cells. A row of three or more dates and nothing else is a list of days, not a table.
    return max(map(len, rows)) == width and (dates > 0 or has_date_parts(rows[0])) and not dates == width > 2


def _is_comment(line: str) -> bool:
    return line.lstrip().startswith(("#", "//"))


def _split(line: str, delimiter: str) -> list[str]:
    return [normalize_text(cell) for cell in next(csv.reader([line], delimiter=delimiter, skipinitialspace=True), [])]


def table_below(lines: Sequence[str], header: int, delimiter: str) -> Table:
    """Reads a header and the rows below it. Raises ValueError."""
    _check_size(lines[header].count(delimiter) + 1, lines, delimiter)
    (_, names), *rows = _rows(lines, header, delimiter)
    if len(names) > _MAX_COLUMNS:
        raise ValueError(f"line {header + 1}: the header has more than {_MAX_COLUMNS} columns; remove the unused ones")
    return Table(names, {number: _padded(row, len(names)) for number, row in rows if row != names})


def table_without_header(lines: dict[int, str]) -> Table:
    """Builds a table from lines without a header, whose comments are already removed. Raises ValueError."""
    # The comma in "Dec 25, 2030" is not a delimiter.
    lines = {number: DATE_PATTERN.sub(lambda found: found[0].replace(",", ""), line) for number, line in lines.items()}
    counts = {delimiter: sum(delimiter in line for line in lines.values()) for delimiter in DELIMITERS}
    delimiter = max(counts, key=counts.__getitem__)
    width = max((line.count(delimiter) + 1 for line in lines.values()), default=0)
    if counts[delimiter] == len(lines) and 1 < width <= _MAX_COLUMNS:
        _check_size(width, list(lines.values()), delimiter)
        return Table([""] * width, {number: _padded(_split(line, delimiter), width) for number, line in lines.items()})
    texts = {number: normalize_text(line) for number, line in lines.items()}
    rows = {
        number: [text, DATE_PATTERN.sub("", text).strip(f"{DELIMITERS} \"'-*•:/.")] for number, text in texts.items()
    }
    return Table(["", ""], rows, delimited=False)


def _check_size(width: int, lines: Sequence[str], delimiter: str) -> None:
    if sum(max(min(width, _MAX_COLUMNS), line.count(delimiter) + 1) for line in lines if line) > _MAX_CELLS:
        raise ValueError(f"the table has more than {_MAX_CELLS:,} cells, the limit; remove unused columns or rows")


def _padded(row: list[str], width: int) -> list[str]:
    return row if len(row) >= width else row + [""] * (width - len(row))


def _rows(lines: Sequence[str], header: int, delimiter: str) -> Iterator[tuple[int, list[str]]]:
    below = ("" if _is_comment(line) else line.rstrip(" ") for line in lines[header + 1 :])
    # Strict mode rejects an unclosed quote, which would otherwise swallow all later rows.
    reader = csv.reader((lines[header].rstrip(" "), *below), delimiter=delimiter, skipinitialspace=True, strict=True)
    number = header + 1
    try:
        for row in reader:
            if not is_blank("".join(row)):
                yield number, [normalize_text(cell) for cell in row]
            number = header + reader.line_num + 1
    except csv.Error as error:
        raise ValueError(f"line {number}: the row is not valid CSV ({error}); check its quotes") from None
