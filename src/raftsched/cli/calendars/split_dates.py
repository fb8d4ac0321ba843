"""Reads tables that split each date over three columns, as in `2030,12,25,Christmas`.

The columns are identified by their titles, or else by their values. The table gets one more column with the whole
dates, which `text.py` reads like any other. The file's own columns stay in place for --where.
"""

import re
from collections.abc import Callable
from dataclasses import replace
from typing import NamedTuple

from raftsched.cli.calendars.table import (
    DATE_TITLE,
    DAY_CELL,
    END_TITLE,
    MONTH_CELL,
    YEAR_CELL,
    Table,
    has_date_parts,
    listed,
    title_of,
)
from raftsched.cli.parsing.dates import DATE_PATTERN

_CAUSE = "the date is split over several columns"
_ADVICE = "give the table one column each with the title year, month and day, or write YYYY-MM-DD in one column"
_EDIT_TITLE = re.compile(r"\b(?:added|created|edited|exported|modified|published|updated)\b")
_OTHER_COUNT_TITLE = re.compile(r"\b(?:week(?:day)?|quarter|lunar|fiscal)\b")


class _Part(NamedTuple):
    """The year, the month or the day. `expected` describes `value` for error messages."""

    title: re.Pattern[str]
    value: re.Pattern[str]
    expected: str


def _part(titles: str, value: re.Pattern[str], expected: str) -> _Part:
    title = rf"(?:.+ )?(?:{'|'.join(titles.split())})(?: (?:name|number|num|no|of (?:the )?month))?"
    return _Part(re.compile(title), value, expected)


_PARTS = _YEAR, _MONTH, _DAY = (
    _part("year yr yyyy yy y jahr année año ano anno jaar år rok год 年 년", YEAR_CELL, "a four-digit year"),
    _part(
        "(?<!of.)(?<!of.the.)month mon mm m monat mois mes mês mese maand månad miesiąc месяц 月 월",
        MONTH_CELL,
        "a month's number or English name",
    ),
    _part("day date dd d tag jour día dia giorno dag dzień день 日 일", DAY_CELL, "a day of the month"),
)


def with_whole_dates(table: Table, date_order: str | None, warn: Callable[[str], None]) -> Table:
    """Adds a column of whole dates if the table splits them. Raises ValueError."""
    years, months, days = (_titled(table, part) for part in _PARTS)
    dated = [at for at in range(len(table.names)) if any(map(DATE_PATTERN.match, table.cells(at)))]
    if dated:
        if years and months and days:
            _check_whole_dates(table, dated, days[0], warn)
        return table
    if not years and all(any(map(DATE_PATTERN.search, row)) for row in table.rows.values()):
        return table
    if not (months and days) and not any(map(has_date_parts, table.rows.values())):
        return table
    for at, title in enumerate(map(title_of, table.names)):
        if (END_TITLE.search(title) or "hour" in title.split()) and any(map(_DAY.value.fullmatch, table.cells(at))):
            raise ValueError(
                f"{_CAUSE}, which works only for single days, but the table has the column {table.label(at)!r}; "
                "write whole dates or times in two columns named start and end"
            )
    if months and days:
        # A month may be given twice, by number and by name.
        months = [at for at in months if _holds(table, at, _DAY)] or months
        years = years or [at for at in range(len(table.names)) if _holds(table, at, _YEAR)]
        if not len(years) == len(months) == len(days) == 1:
            raise ValueError(f"{_CAUSE}, of which one is missing or repeated; {_ADVICE}")
        return _joined(table, years + months + days)
    return _joined(table, _by_values(table, date_order, warn))


def _titled(table: Table, part: _Part) -> list[int]:
    """Returns the columns with the part's title. A column "day" of weekdays or whole dates does not count."""
    found = [at for at, name in enumerate(table.names) if part.title.fullmatch(title_of(name))]
    return [at for at in found if part is not _DAY or _holds(table, at, part)]


def _holds(table: Table, at: int, part: _Part) -> bool:
    return any(map(part.value.fullmatch, table.cells(at)))


def _check_whole_dates(table: Table, dated: list[int], day: int, warn: Callable[[str], None]) -> None:
    """Checks a table that has both whole and split dates. The whole ones count, unless they say when a row was edited.

    The two may differ for a good reason, as with an observed day or a lunar date.
    """
    titles, label = [title_of(table.names[at]) for at in dated], table.label(dated[0])
    if all(map(_EDIT_TITLE.search, titles)):
        raise ValueError(
            f"{_CAUSE}, but the column {label!r} holds other dates; remove that column, or choose it with --date-column"
        )
    agrees = any(all(_numbers(row[day]) <= _numbers(row[at]) for row in table.rows.values()) for at in dated)
    if not agrees and not any(map(DATE_TITLE.fullmatch, titles)):
        warn(
            f"the days are read from the column {label!r}, although {table.label(day)!r} differs; "
            "to be explicit, give --date-column"
        )


def _numbers(cell: str) -> set[str]:
    return set(re.findall(r"[1-9]\d*", cell))


def _by_values(table: Table, date_order: str | None, warn: Callable[[str], None]) -> list[int]:
    """Returns the columns of year, month and day in a table that lacks some of their titles."""
    years, others = ([at for at in range(len(table.names)) if _holds(table, at, part)] for part in (_YEAR, _MONTH))
    if len(years) != 1 or len(others) != 2:
        raise ValueError(f"{_CAUSE}, but it is unclear which of the numbers belong to it; {_ADVICE}")
    if not all(_holds(table, at, _DAY) for at in others):
        return years + sorted(others, key=lambda at: _holds(table, at, _DAY))
    if date_order:
        return years + (others if date_order == "mdy" else others[::-1])
    days = [at for at in others if any(re.match(r"1[3-9]|[23]\d", cell) for cell in table.cells(at))]
    if not days:
        days = _titled(table, _DAY) or [at for at in others if at not in _titled(table, _MONTH)]
    if len(days) != 1 and years[0] > others[0]:
        raise ValueError(
            f"{_CAUSE}, and either the day or the month may come first; give --date-order dmy or --date-order mdy"
        )
    columns = years + sorted(others, key=days.__contains__)
    labels = listed([table.label(at) for at in columns])
    warn(f"year, month and day are read from the columns {labels}; to be explicit, add these titles or --date-order")
    return columns


def _joined(table: Table, columns: list[int]) -> Table:
    for at in columns:
        if _OTHER_COUNT_TITLE.search(title_of(table.names[at])):
            raise ValueError(f"{_CAUSE}, but {table.label(at)!r} is no calendar year, month or day; {_ADVICE}")
    rows = {}
    for number, cells in table.rows.items():
        row = rows[number] = cells.copy()
        for part, at in zip(_PARTS, columns, strict=True):
            if not (found := part.value.fullmatch(row[at])):
                raise ValueError(
                    f"line {number}: {_CAUSE}, but {row[at][:30]!r} in the column {table.label(at)!r} "
                    f"is not {part.expected}"
                )
            row[at] = found[1]
        row.insert(len(table.names), "-".join(row[at] for at in columns))
    return replace(table, names=[*table.names, "whole date"], rows=rows)
