"""Detects CSV columns which show that not every row of a calendar file is a closed day, on which jobs must not run.

A status column says whether each day is open or closed, as in `2030-01-02,open`. A region column says where a holiday
applies. If such a column were ignored, jobs would be skipped on working days, so `text.py` asks the user to choose rows
with --where.

The heuristics rely mostly on structure, so that they work in any language. A column with two or three repeating values
counts as a status column, unless its values follow from the date (weekday names) or name holidays. A column of holiday
categories can look the same. It too counts as a status column, unless its title is a known word such as "type". So an
unknown title causes an error message rather than a wrong calendar.
"""

import re
import shlex
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import date
from itertools import islice, pairwise

from raftsched.cli.calendars.table import Table, is_time, listed, title_of
from raftsched.cli.parsing.dates import DATE_PATTERN, MONTH

_INSPECTED_CELLS = 200_000
_FEW_VALUES = 3
_SOME_VALUES = 6
# A table lists "nearly every day" if it covers this fraction of its date range. The fraction is below five of seven, so
# that a table of all working days counts too.
_DAILY_FRACTION = 0.6
# A table that lists nearly every day for longer than this probably includes open days, since no run of individually
# named holidays lasts so long. A plain list without columns gets the longer limit of a vacation.
_LONGEST_HOLIDAY_DAYS = 13
_LONGEST_VACATION_DAYS = 60
# Values up to this length may be yes/no words, such as "nein", rather than holiday names.
_YES_NO_BYTES = 4
_PROSE_LENGTH = 25


def _words(words: str) -> re.Pattern[str]:
    """Compiles a pattern that matches any of the space-separated words, with an optional plural ending."""
    return re.compile(rf"(?<![^\W\d])(?:{'|'.join(words.split())})(?:e?s|e?n)?(?![^\W\d])")


_TEXT_TITLE = _words(
    r"\w*name nom nome nombre naam namn navn nimi nazwa název название \w*名[称稱]? 명칭 title titel subject summary "
    r"event occasion reason anlass grund motivo bezeichnung descri\w+ beschreibung omschrijving libellé note remark "
    r"comment\w* bemerkung hinweis kommentar observa[cç]\w+ info\w* detail 備[註考] 备注 비고 source url link "
    r"weekday wochentag day.of.(?:the.)?week month monat mes mois quarter week year"
)
# A column with this title contains either holiday names or yes/no values.
_HOLIDAY_TITLE = re.compile(r"(?:public |bank )?holidays?|feiertage?|ferien|feriado|festivo|festival|fête")
_CATEGORY_TITLE = _words(
    r"\w*typ \w*type tipo art kind \w*[ck]ategor\w+ soort rodzaj тип tür 種[類別] 类[型别] 類[型別] 구분 class "
    r"druh típus tyyppi tip jenis genre nature level group religion observed global national nationwide bundesweit"
)
_REGION_TITLE = _words(
    r"countr\w+ count(?:y|ie) state region\w* province canton kanton \w*land länder pays pa[ií]s uf jurisdiction "
    r"(?:sub)?division territory city location locale zone market exchange scope [aá]mbito applicable"
)
# Titles of boolean columns, common in calendar exports and holiday lists, that do not say whether a day is open.
_OTHER_FLAG_TITLE = _words(
    r"fixed mov[e]?able global national nationwide bundesweit all.?day ganztägig\w* private? reminder show.time.as "
    r"priority sensitivity recurring annual observed substitute bunting religious"
)
_LENGTH_TITLE = re.compile(r"\b(?:days|duration|length|tage|dauer)\b")
_OPEN_DAY = re.compile(
    r"open|(?:work|business|trading)(?:ing)?[ _-]?day|work(?:ing)?|arbeitstag|werktag|offen|geöffnet"
    r"|ouvert|ouvré|abierto|laborable|lavorativo|aperto|(?:dia )?útil|werkdag|рабочий"
    r"|工作日|[补補上调調]?班|営業日|平日"
)
_YEARS = r"(?:fy ?)?(?:19|20)\d\d(?:[-/]\d{2,4}|年|년)?"
_FLAG_PAIRS = [
    set(pair.split("/"))
    for pair in ("true/false", "yes/no", "y/n", "t/f", "1/0", "ja/nein", "verdadero/falso", "verdadeiro/falso")
]


@dataclass(frozen=True)
class Ambiguity:
    """A sign that not every row is one closed day.

    If `is_fatal`, the file is rejected; otherwise the user is warned.
    """

    message: str
    is_fatal: bool


@dataclass(frozen=True)
class _Column:
    """A summary of one column. `days` maps each distinct value to the dates of its rows.

    Values are case-folded, and the empty cell counts as a value. `label` is how --where refers to the column.
    """

    label: str
    title: str
    days: dict[str, list[date]]
    rows: int

    @property
    def has_few_values(self) -> bool:
        return len(self.days) <= _FEW_VALUES and len(self.days) < self.rows

    @property
    def has_codes(self) -> bool:
        return all(len(value) <= 1 or value.isdigit() for value in self.days)

    @property
    def is_text(self) -> bool:
        """Whether the title suggests that the column contains names or remarks.

        A title such as "holiday" counts only if all values are too long to be yes/no words.
        """
        if self.title.startswith("is "):
            return False
        has_words = all(len(value.encode()) > _YES_NO_BYTES for value in self.days)
        return bool(_TEXT_TITLE.search(self.title) or (has_words and _HOLIDAY_TITLE.fullmatch(self.title)))

    @property
    def has_names(self) -> bool:
        is_varied = not self.has_few_values or self.is_text
        return is_varied and "" not in self.days and not self.has_codes


def find_ambiguities(table: Table, periods: dict[int, tuple[date, date]], *, has_ends: bool) -> list[Ambiguity]:
    """Inspects the columns other than the dates, and returns an Ambiguity for each suspicious one.

    `periods` maps each row's line number to its first and last day. `has_ends` is true if the table has a column of end
    dates, in which case a column of durations is harmless.
    """
    found = [] if has_ends else list(_lengths(table))
    # The first rows of a long table are enough to show its structure.
    periods = dict(islice(periods.items(), _INSPECTED_CELLS // len(table.names)))
    columns = sorted(_columns(table, periods), key=lambda column: (len(column.days), "" in column.days))
    days = {first for first, _ in periods.values()}
    region = _region(columns, len(days))
    daily_days = len(days) if len(days) > 2 and len(days) > _DAILY_FRACTION * (max(days) - min(days)).days else 0
    for column in columns:
        where = "--where " + shlex.quote(f"{column.label}=VALUE")
        description = f"the column {column.label!r} holds {listed(list(column.days))}"
        has_name_column = any(other.has_names for other in columns if other is not column)
        if column is region or (not daily_days and _has_region_title(column, has_name_column)):
            found.append(
                Ambiguity(f"{description}, and the days of all of them are closed; choose with {where}", is_fatal=False)
            )
        elif _is_status_column(column, has_name_column, daily_days, table):
            advice = f"give {where} with the value of the closed days, or --every-row to close all days"
            if "" in column.days:
                advice = f"{advice}; --where {shlex.quote(f'{column.label}!=')} takes the rows with any value"
            found.append(
                Ambiguity(f"{description}, so perhaps only some rows are closed days: {advice}", is_fatal=True)
            )
        elif _has_scattered_values(column) or (table.delimited and _may_be_category(column, has_name_column)):
            found.append(
                Ambiguity(f"{description}, and every row counts as closed; choose with {where}", is_fatal=False)
            )
    return found


def is_region(table: Table, at: int) -> bool:
    """Whether the title of column `at` suggests regions.

    A --where on such a column does not separate open from closed days, so the other columns must still be inspected.
    """
    return _REGION_TITLE.search(title_of(table.names[at])) is not None


def _lengths(table: Table) -> Iterator[Ambiguity]:
    """Reports columns that give a duration in days, since only the first day of each row would be closed."""
    for at, name in enumerate(table.names):
        is_long = (re.match(r"[2-9]|1\d", cell) and not DATE_PATTERN.match(cell) for cell in table.cells(at))
        if _LENGTH_TITLE.search(title_of(name)) and any(is_long):
            advice = "add a column named end, or give --every-row to take one day from every row"
            yield Ambiguity(f"the column {table.label(at)!r} gives lengths: {advice}", is_fatal=True)


def _columns(table: Table, periods: dict[int, tuple[date, date]]) -> Iterator[_Column]:
    """Yields the columns worth inspecting: not constants, dates, times, row numbers, durations or parts of the date."""
    for at, name in enumerate(table.names):
        days = defaultdict(list)
        for number, (first, _) in periods.items():
            days[table.rows[number][at].casefold()].append(first)
        column = _Column(table.label(at), title_of(name), dict(days), len(periods))
        lengths = (table.rows[number][at] == str((last - first).days + 1) for number, (first, last) in periods.items())
        is_row_number = at == 0 and len(days) == len(periods) and all(map(str.isdecimal, days))
        if len(days) < 2 or is_row_number or all(lengths) or _LENGTH_TITLE.fullmatch(column.title):
            continue
        if not all(DATE_PATTERN.search(value) or is_time(value) for value in days if value) and not _follows_date(
            column
        ):
            yield column


def _follows_date(column: _Column) -> bool:
    """Whether each value is just the weekday, year, month or day of its row's date."""
    if _says_open(column) or "" in column.days:
        return False
    pairs = {(value, day) for value, days in column.days.items() for day in days}
    if all(value.isdecimal() and len(value) <= 4 for value in column.days):
        # A value counts as its row's year if all values differ from their years by the same amount, because years may
        # be counted in another era, such as the Japanese one.
        is_year = len({day.year - int(value) for value, day in pairs}) == 1
        if is_year or any(all(int(value) == getattr(day, part) for value, day in pairs) for part in ("month", "day")):
            return True
    if all(re.fullmatch(MONTH, value) or re.fullmatch(_YEARS, value) for value in column.days):
        return True
    weekdays = {(value, day.weekday()) for value, day in pairs}
    # If no value repeats, a few rows can pair each value with its own weekday by chance. Such values are probably
    # holiday names, not weekday names.
    repeats = len(column.days) < column.rows
    return repeats and len(weekdays) == len(column.days) == len({weekday for _, weekday in weekdays})


def _region(columns: Sequence[_Column], different_days: int) -> _Column | None:
    """Returns the column that explains why dates repeat, such as one row per region, or None.

    `columns` is sorted by the number of distinct values, so the column with the fewest wins.
    """
    for column in columns:
        repeated = column.rows - different_days
        unexplained = sum(len(days) - len(set(days)) for days in column.days.values())
        # Dates also repeat when two holidays coincide. For the column to count as regions, at least a tenth of the rows
        # must repeat a date, and the column's values must occur 1.5 times on average, which names rarely do.
        is_common = repeated * 10 >= column.rows and len(column.days) * 1.5 <= column.rows
        if is_common and unexplained * 4 < repeated and not _says_open(column):
            return column
    return None


def _has_region_title(column: _Column, has_name_column: bool) -> bool:
    # The title "state" is ambiguous: it may mean a region, or open versus closed. Short abbreviations suggest a region.
    if column.title == "state" and column.has_few_values and not has_name_column:
        return all(len(value) <= 3 for value in column.days) and not column.has_codes and not _says_open(column)
    return bool(_REGION_TITLE.search(column.title)) and not _says_open(column)


def _says_open(column: _Column) -> bool:
    """Whether the values are a yes/no pair or include a known word for an open day, such as "working day".

    A yes/no pair does not count under a title that is known to mean something else, such as "all day". This function
    detects status columns that the structural checks would miss.
    """
    if set(column.days) in _FLAG_PAIRS:
        return not _OTHER_FLAG_TITLE.search(column.title)
    return any(map(_OPEN_DAY.fullmatch, column.days))


def _is_status_column(column: _Column, has_name_column: bool, daily_days: int, table: Table) -> bool:
    """Whether the column probably says which rows are closed days.

    `has_name_column` is true if another column contains holiday names. `daily_days` is the number of days if the table
    lists nearly every day, and 0 otherwise.
    """
    if _says_open(column):
        return True
    if daily_days > (_LONGEST_HOLIDAY_DAYS if table.delimited else _LONGEST_VACATION_DAYS):
        commonest = max(column.days.values(), key=len)
        if "" in column.days or (len(commonest) * 4 > column.rows and _count_runs(commonest) > 1):
            return True
    if not column.has_few_values:
        # `has_few_values` requires values that repeat, which even a status column may lack in a table of two or three
        # rows. In such a short table, a column of codes that include "0" can still count as a status.
        is_flag = column.rows <= _FEW_VALUES and column.has_codes and "0" in column.days
        return is_flag and table.delimited and not (column.is_text or has_name_column)
    if not table.delimited:
        return column.has_codes
    if _OTHER_FLAG_TITLE.search(column.title):
        return False
    if column.is_text:
        return bool(daily_days) and "" in column.days and not has_name_column
    if column.has_codes or (_has_weekend_value(column) and not has_name_column):
        return True
    if _has_holiday_names(column) or all(len(value) > _PROSE_LENGTH for value in column.days if value):
        return False
    if _CATEGORY_TITLE.search(column.title):
        return bool(daily_days) and not has_name_column
    return bool(column.title) or not has_name_column


def _may_be_category(column: _Column, has_name_column: bool) -> bool:
    """Whether a column that is not a status column still sorts the rows into a few categories, one of which may denote
    open days.
    """
    if column.has_few_values and (_CATEGORY_TITLE.search(column.title) or not column.title):
        return True
    if _CATEGORY_TITLE.search(column.title) and not _OTHER_FLAG_TITLE.search(column.title):
        return True
    if "" in column.days or _OTHER_FLAG_TITLE.search(column.title):
        return False
    if has_name_column:
        return len(column.days) <= min(_SOME_VALUES, column.rows / 2)
    return column.has_few_values and not column.is_text and not _recurs_yearly(column)


def _has_scattered_values(column: _Column) -> bool:
    """Whether the values repeat, and at least a quarter of them at different times of one year.

    Categories such as "sick" do that, however many there are. Among holiday names only a few do, such as "bridge day".
    """
    filled = [days for value, days in column.days.items() if value]
    if len(filled) < 2 or len(filled) * 1.5 > sum(map(len, filled)) or _OTHER_FLAG_TITLE.search(column.title):
        return False
    return sum(not _is_one_season(days) for days in filled) * 4 >= len(filled)


def _count_runs(days: Iterable[date]) -> int:
    """Counts the runs of consecutive days."""
    return 1 + sum((later - earlier).days > 1 for earlier, later in pairwise(sorted(days)))


def _has_weekend_value(column: _Column) -> bool:
    """Whether some value occurs only on weekends, which often denotes working days that make up for a holiday."""
    return any(len(days) > 1 and all(day.weekday() >= 5 for day in days) for days in column.days.values())


def _has_holiday_names(column: _Column) -> bool:
    """Whether each value belongs to one time of the year, as the name of a holiday does."""
    if "" in column.days or not all(map(_is_one_season, column.days.values())):
        return False
    if _recurs_yearly(column):
        return True
    # Holiday names are not assumed if two consecutive days have different values, since the second value may denote the
    # first open day after a holiday.
    values = {day.toordinal(): value for value, days in column.days.items() for day in days}
    return all(values.get(day + 1, value) == value for day, value in values.items())


def _recurs_yearly(column: _Column) -> bool:
    return all(max(days).year > min(days).year and _count_runs(days) > 1 for days in column.days.values())


def _is_one_season(days: Collection[date]) -> bool:
    return all(
        (later - earlier).days <= 4 or (later.year > earlier.year and (later - earlier).days >= 300)
        for earlier, later in pairwise(sorted(days))
    )
