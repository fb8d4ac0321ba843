"""Tests the CSV heuristics: status columns and region columns are detected, and plain holiday lists are accepted."""

from datetime import date, timedelta
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from raftsched.cli.calendars.content import CalendarContent
from raftsched.cli.calendars.coverage import coverage_warning
from raftsched.cli.calendars.file import parse_calendar
from raftsched.cli.calendars.table import parse_condition
from raftsched.cli.calendars.text import TextOptions
from raftsched.cli.main import main

YEAR = [date(2031, 1, 1) + timedelta(number) for number in range(365)]
HOLIDAYS = {date(2031, 1, 1): "元旦", date(2031, 2, 28): "和平紀念日", date(2031, 10, 10): "國慶日"}
DAYS_OFF = {day for day in YEAR if day.weekday() >= 5 or day in HOLIDAYS}
OFFICE = "西元日期,星期,是否放假,備註\n" + "".join(
    f"{day:%Y%m%d},{'一二三四五六日'[day.weekday()]},{2 * (day in DAYS_OFF)},{HOLIDAYS.get(day, '')}\n" for day in YEAR
)
RUN = ("2031-05-01", "2031-05-02", "2031-05-03")
APART = ("2031-01-01", "2031-04-11", "2031-05-01", "2031-12-25")
STATES = "Date,Holiday,Place\n" + "".join(
    f"{day},{name},{state}\n"
    for state, own in (("nsw", "2031-10-06"), ("vic", "2031-03-10"), ("wa", "2031-03-03"))
    for day, name in (("2031-01-01", "New Year"), (own, "Labour Day"), ("2031-12-25", "Christmas"))
)


def read(text: str, *where: str, encoding: str = "utf-8", **options: Any) -> CalendarContent:
    return parse_calendar(text.encode(encoding), TextOptions(where=list(map(parse_condition, where)), **options))


def table(header: str, days: tuple[str, ...], rests: str, delimiter: str = ",") -> str:
    """Builds a CSV table. `rests` has the cells after each date, with a slash between rows."""
    rows = (f"{day},{rest}" for day, rest in zip(days, rests.split("/"), strict=True))
    return "\n".join((header, *rows)).replace(",", delimiter)


@pytest.mark.parametrize("delimiter", ",;\t|")
@pytest.mark.parametrize("days", [RUN, APART[:3]])
@pytest.mark.parametrize(
    ("header", "rests", "where"),
    [
        ("date,status", "closed/open/open", "status=Closed"),
        ("date,is_holiday", "1//", "is_holiday!="),
        ("päivä,vapaa", "kyllä/ei/ei", "vapaa=kyllä"),
        ("дата,выходной", "да/нет/нет", "выходной=да"),
        ("tarih,durum", "kapalı/açık/açık", "2=kapalı"),
        ("날짜,휴무", "O/X/X", "휴무=O"),
        ("dzień,nazwa,wolne", "Święto,tak/Flaga,nie/Konstytucja,nie", "wolne=tak"),
        ("date,name,isOffDay", "a feast,true/a feast,false/another,false", "isOffDay=true"),
        ("date,type", "1/3/3", "type=1"),
        ("date,state", "zavřeno./otevřeno/otevřeno", "state=zavřeno"),
        ("date,holiday", "oui/non/non", "holiday=oui"),
        ("", "2/0/0", "2=2"),
    ],
)
def test_a_status_column_requires_where_or_every_row(
    header: str, rests: str, where: str, days: tuple[str, ...], delimiter: str
) -> None:
    text = table(header, days, rests, delimiter)
    with pytest.raises(ValueError, match=r"only some rows are closed days.*--where.*--every-row"):
        read(text)
    assert read(text, where).days == {date.fromisoformat(days[0])}
    assert len(read(text, every_row=True).days) == 3


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_an_office_calendar_is_read_as_it_is(encoding: str) -> None:
    with pytest.raises(ValueError, match=r"holds '2', '0'.*--where '?(是否放假|3)=VALUE"):
        read(OFFICE, encoding=encoding)
    content = read(OFFICE, "3=2", encoding=encoding)
    assert (content.days, content.warnings) == (DAYS_OFF, [])
    assert coverage_warning(content.days, ()) is None


@pytest.mark.parametrize(
    "text",
    [
        "date,holiday\n" + "".join(f"{day},{day.month if day.day == 1 else ''}\n" for day in YEAR),
        "ngày,loại\n" + "".join(f"{day},{'Lễ ' * day.month if day in DAYS_OFF else 'Làm việc'}\n" for day in YEAR),
        "".join(f"{day} {'zu' if day in DAYS_OFF else 'auf'}\n" for day in YEAR),
        table("date,type", ("2031-01-19", "2031-01-23", "2031-02-01"), "áthelyezett/ünnep/áthelyezett"),
        table("", RUN, "closed/open/open", " "),
    ],
    ids=["names or blanks", "many values", "plain list", "weekends that make up", "short list"],
)
def test_other_lists_of_open_days_are_noticed(text: str) -> None:
    with pytest.raises(ValueError, match="only some rows are closed days"):
        read(text)


@pytest.mark.parametrize(
    ("header", "days", "rests"),
    [
        ("date,weekday,name", APART, "Wed,New Year/Fri,Good Friday/Thu,May Day/Thu,Christmas"),
        ("päivä,viikonpäivä,juhla", APART, "ke,Uusivuosi/pe,Pitkäperjantai/to,Vappu/to,Joulu"),
        ("date,name,type", APART, "New Year,public/Good Friday,bank/May Day,public/Christmas,public"),
        ("Datum,Feiertag,Art", RUN, "Maifeiertag,gesetzlich/Brückentag,betrieblich/Ausflug,betrieblich"),
        ("date,holiday type", APART, "National/Regional/National/National"),
        ("date,title,notes", APART, "New Year,/Good Friday,/May Day,moved/Christmas,"),
        ("date,name,fixed,global", APART, "Aa,True,True/Bb,False,False/Cc,True,True/Dd,True,True"),
        ("date,name,state", APART, "Aa,/Bb,BY/Cc,/Dd,"),
        ("date,name", RUN, "Golden Week/Golden Week/Constitution Day"),
        ("date,année,fête", ("2030-12-25", "2031-01-01", "2031-12-25"), "2030,Noël/2031,Nouvel An/2031,Noël"),
        ("", APART, "New Year,public/Good Friday,bank/May Day,public/Christmas,public"),
        ("", ("2031-01-01", "2031-01-23", "2031-01-24"), "元旦/春节/春节"),
        ("Datum,Feiertag", RUN, "Maifeiertag/Brückentage/Brückentage"),
        ("date,name,type", ("2031-04-13", "2031-05-01", "2031-06-01"), "Easter,church/May,public/Whitsun,church"),
        ("日期,星期", RUN, "四/五/六"),
        ("date,rok", APART, "2030-31/2030-31/2030-31/2031-32"),
        ("start,end,days", RUN, "2031-05-01,1/2031-05-03,2/2031-05-03,1"),
    ],
)
def test_weekdays_names_and_categories_are_not_status_columns(header: str, days: tuple[str, ...], rests: str) -> None:
    assert read(table(header, days, rests)).days == set(map(date.fromisoformat, days))


def test_a_column_of_regions_gets_a_warning_and_can_be_chosen_from() -> None:
    everywhere = read(STATES)
    assert len(everywhere.days) == 5
    assert ["'nsw', 'vic', 'wa'" in one and "--where Place=VALUE" in one for one in everywhere.warnings] == [True]
    assert {day.month for day in read(STATES, "place=NSW").days} == {1, 10, 12}
    assert len(read(STATES, "place=vic", "place=wa", "holiday!=Christmas").days) == 3


def test_a_cell_may_list_several_regions_or_none() -> None:
    text = table("date;state", APART, "/BW|BY/BE/BY", ";")
    assert len(read(text, "state=BY", "state=").days) == 3
    assert "--where 'state='" in read(text, "state=BY").warnings[0]


def test_filtering_by_region_still_checks_for_open_days() -> None:
    with pytest.raises(ValueError, match="'frei' holds"):
        read(table("date,country,frei", APART, "de,j/de,n/de,n/at,j"), "country=de")


@pytest.mark.parametrize(
    ("where", "cause"),
    [("land=nsw", "no column 'land'; give one of 'Date'"), ("Place=tas", "holds 'nsw'"), ("nsw", "COLUMN=VALUE")],
)
def test_a_mistaken_condition_is_refused_with_the_choices(where: str, cause: str) -> None:
    with pytest.raises(ValueError, match=cause):
        read(STATES, where)


@pytest.mark.parametrize("header", ["Shut,Short Days\n", ""])
def test_two_columns_of_dates_need_a_choice(header: str) -> None:
    text = f"{header}2031-05-01,2031-05-03\n2031-12-25,\n"
    with pytest.raises(ValueError, match=r"--date-column.*--end-column"):
        read(text)
    first = read(text, date_column="1")
    assert (first.days, first.warnings) == ({date(2031, 5, 1), date(2031, 12, 25)}, [])
    assert len(read(text, end_column="2").days) == 4
    second = read(text, date_column="2")
    assert (second.days, "are skipped: 1" in second.warnings[0]) == ({date(2031, 5, 3)}, True)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("Data;Feriado\n21/04/31;Tiradentes", "line 2.*two digits and needs four"),
        ("1-May-31 May Day", "two digits and needs four"),
        ("2031 5 1\n2031 10 10", "line 1.*must be in one column"),
        ("日期,名稱\n120/10/10,國慶日", "another era"),
        ("date,name\n47969,May Day", "spreadsheet"),
        ("3. Oktober 2031", "English name"),
    ],
)
def test_a_date_that_cannot_be_read_is_refused_with_its_cause(text: str, cause: str) -> None:
    with pytest.raises(ValueError, match=cause):
        read(text, date_order="dmy")


def test_implausibly_many_closed_days_get_a_warning(tmp_path: Path) -> None:
    file = tmp_path / "office.csv"
    file.write_text(OFFICE)

    def warnings(*options: str) -> str:
        result = CliRunner().invoke(main, ("schedule", "next", "@daily", "--calendar", str(file), *options))
        assert result.exit_code == 0, result.output
        return result.stderr

    assert "closes 365 of the 365 days from 2031-01-01 to 2031-12-31" in warnings("--every-row")
    assert "closes 258 of the 364 days" in warnings("--where", "是否放假=0")
    assert "warning" not in warnings("--where", "是否放假=2")
    assert coverage_warning((), read("2031-01-01 00:00Z/2032-01-01 00:00Z").windows) is not None
    assert coverage_warning(read("2031-07-01/2031-08-31").days, ()) is None


@pytest.mark.parametrize("text", [table("date,off", RUN[:2], "2/0"), table("date,is_week_off", RUN, "ano/ne/ne")])
def test_a_status_column_in_a_very_short_table_is_detected(text: str) -> None:
    with pytest.raises(ValueError, match="only some rows are closed days"):
        read(text)


@pytest.mark.parametrize(
    "text",
    [
        table("date,name,note", APART, "Aa,zárva/Bb,nyitva/Cc,zárva/Dd,zárva"),
        table("datum,status", ("2031-01-01", "2031-03-04", "2031-03-05"), "stängt/öppet/öppet"),
        "date,name,status\n"
        + "".join(f"{day},Feast {day:%B},{('stängt', 'öppet', 'halv', 'jour')[day.month % 4]}\n" for day in YEAR[::31]),
    ],
)
def test_a_column_that_groups_the_rows_gets_at_least_a_warning(text: str) -> None:
    (warning,) = read(text).warnings
    assert "every row counts as closed; choose with --where" in warning


@pytest.mark.parametrize(("header", "delimiter"), [("date,type", ","), ("dato,fravær", ";"), ("", "\t"), ("", " ")])
@pytest.mark.parametrize("kinds", ["feast/ill/leave/course", "feast/ill//leave", "feast/aa/bb/cc/dd/ee/ff/gg"])
def test_any_number_of_kinds_gets_a_warning(header: str, delimiter: str, kinds: str) -> None:
    days = tuple(map(str, YEAR[::11][: 3 * len(kinds.split("/"))]))
    text = table(header, days, "/".join([kinds] * 3), delimiter)
    (warning,) = read(text).warnings
    assert "every row counts as closed; choose with --where" in warning
    chosen = read(text, "2=feast")
    assert (len(chosen.days), chosen.warnings) == (3, [])


def test_holiday_names_that_recur_each_year_are_not_kinds() -> None:
    names = {"01-01": "New Year", "05-01": "May Day", "05-02": "Bridge", "10-03": "Unity", "10-04": "Bridge"}
    names |= {"12-25": "Christmas", "12-26": "Christmas"}
    assert not read("".join(f"{year}-{day},{names[day]}\n" for year in (2031, 2032, 2033) for day in names)).warnings
