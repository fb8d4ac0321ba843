"""Calendar files as text, CSV and iCalendar give the days that their authors meant, or a message with the cause."""

from datetime import UTC, date, datetime

import pytest

from raftsched.cli.calendars.file import parse_calendar
from raftsched.cli.calendars.ics import read_ics
from raftsched.cli.calendars.text import TextOptions
from tests.unit.cli.calendars.samples import ics, read

CHRISTMAS = {date(2030, 12, day) for day in (24, 25, 26)}


@pytest.mark.parametrize(
    "text",
    [
        "2030-12-24/2030-12-26",
        "Holidays, by date\nname;date\nclosed;2030-12-24/2030-12-26",
        "12/24/2030 - 12/26/2030",
        "24/12/2030 - 26/12/2030",
        "24.12.2030 – 26.12.2030 Betriebsferien",
        "2030-12-24, 2030-12-25, 2030-12-26",
        "Holidays 2030\r=====\r20301224\r2030/12/25 # two\r26.12.2030 - 2. Weihnachtstag\r",
        "Eve: Tuesday, December 24, 2030\nChristmas: 25 Dec 2030 to 26-Dec-2030",
        "Stand 01.02.2030;\n\nDatum;Feiertag\n24.12.2030;Frühschluss\n;\n25.12.2030;1. Tag\n26.12.2030;2. Tag\n",
        'id,name,date\n1,"Eve,\nhalf",2030-12-24 00:00:00\n2,Day #1,"Dec 25, 2030"\n3,,2030-12-26T00:00:00Z',
        "StartDate\tEndDate\n2030-12-24\t\n2030-12-25\t2030-12-26",
        "| Date | Name |\n|---|---|\n| 2030-12-24..2030-12-26 | closed |",
        ics("DTSTART;VALUE=DATE:20301224 DTEND;VALUE=DATE:20301227 SUMMARY:Grüße"),
        ics("DTSTART:20301224", "DTSTART:20301225 DTEND:20301225", "DTSTART:20301226 DURATION:P1D"),
        ics("DTSTART:20301223 RRULE:FREQ=DAILY;UNTIL=20301225T000000Z EXDATE:20301223 RDATE;VALUE=DATE:20301226"),
        ics(
            "DTSTART:20301223 RRULE:FREQ=DAILY;COUNT=3",
            "RECURRENCE-ID:20301223 DTSTART:20301226",
            "DTSTART:20301227 STATUS:CANCELLED",
        ),
    ],
)
def test_many_forms_give_the_same_days(text: str) -> None:
    for encoding in ("utf-8", "utf-8-sig"):
        content = read(text, encoding)
        assert (content.days, content.windows) == (CHRISTMAS, set())


@pytest.mark.parametrize(
    "text",
    [
        "2030-12-24 12.30+01:00/2030-12-24 18.30+01:00",
        "24.12.2030 12:30 - 24.12.2030 18:30 Inventur",
        "20301224T0630-05/20301224T1230-05",
        "2030-12-24 12:30-2030-12-24 18:30",
        "Subject,Start Date,Start Time,End Date,End Time\nx,2030-12-24,12:30 PM,2030-12-24,6:30 PM",
        ics("DTSTART:20301224T123000 DURATION:PT6H"),
        ics("DTSTART;TZID=America/New_York:20301224T063000 DTEND:20301224T173000Z"),
    ],
)
def test_many_forms_give_the_same_window(text: str) -> None:
    window = tuple(datetime(2030, 12, 24, hour, 30, tzinfo=UTC) for hour in (11, 17))
    assert (read(text).days, read(text).windows) == (set(), {window})


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("12/24/2030\n25/12/2030", "--date-order"),
        ("01/02/2030", "YYYY-MM-DD, or give --date-order"),
        *(
            (f"{line}\n2030-01-01", "line 1.*YYYY-MM-DD")
            for line in (
                "24.12.30",
                "47841",
                "24 Dezember 2030",
                "Exported 2030-01-05",
                "2030-02-30",
                "Christmas Day,Dec 25",
            )
        ),
        *(
            (line, "line 1.*YYYY-MM-DD")
            for line in (
                "24.-26.12.2030",
                "24-26 December 2030",
                "2030-12-24/26",
                "2030-12-24 - 26. Dezember",
                "2030-12-24 09:00-11:00",
                "2030-12-24,12:00,18:00",
                "2030-12-24,2030-12-26",
            )
        ),
        ("date,from,to\n2030-12-24,12:00,18:00", "line 2"),
        ("date,name\n2030-12-24,a\n,b", "line 3"),
        ('date,name\n2030-12-24,"a\n2030-12-25,b', "line 2.*quotes"),
        ("start,end\n2030-12-24,26.12.", "line 2"),
        ("date,observed\n2030-12-24,2030-12-27", "--date-column"),
        ("date,is_holiday\n2030-12-24,false\n2030-12-25,TRUE", "only some rows are closed days"),
        ("Date;Days\n2030-12-24;3", "gives lengths"),
        ("Monday, December 24, 2030", "is a Tuesday"),
        ("date,name\n", "has no date"),
        ("\ufeff\n", "is empty"),
        ("2030-12-26/2030-12-24", "before it begins"),
        ("2030-01-01/9999-01-01", "at most 5,000 days"),
        ('[{"date": "2030-12-24"}]', "is JSON.*YYYY-MM-DD"),
        (ics(), "no event"),
        (ics("DTSTART:20301224")[:-9], "cut off"),
        (ics("DTSTART:soon"), "DTSTART"),
        (ics("DTSTART:20301224 DURATION:20301225"), "DURATION must be given once, as a duration"),
        (ics("SUMMARY:x"), "event 'x'"),
        (ics("DTSTART;TZID=Nowhere:20301224T090000 DURATION:PT1H"), "'Nowhere' is unknown"),
        (ics("DTSTART:20301224 RRULE:FREQ=DAILY;INTERVAL=0"), "INTERVAL"),
    ],
)
def test_a_doubtful_file_is_refused_with_the_cause(text: str, cause: str) -> None:
    with pytest.raises(ValueError, match=cause):
        read(text)


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "cp1252"])
@pytest.mark.parametrize("text", ["2030-12-24 Frühschluss", ics("DTSTART:20301224 SUMMARY:Grüße")])
def test_another_encoding_is_refused(text: str, encoding: str) -> None:
    with pytest.raises(ValueError, match="save as UTF-8"):
        read(text, encoding)


def test_a_spreadsheet_is_not_taken_for_another_encoding() -> None:
    with pytest.raises(ValueError, match="save a spreadsheet as CSV"):
        read("PK\x03\x04\0\xff", "latin-1")


def test_an_icalendar_fold_may_split_a_character() -> None:
    # Written as Latin-1, \xc3 and \xbc are the two bytes of ü.
    text = ics("DTSTART:20301224 SUMMARY:Gr\xc3|\xbcn").replace("|", "\r\n ")
    assert read(text, "latin-1").days == {date(2030, 12, 24)}


def test_options_resolve_the_ambiguities_of_a_file() -> None:
    text = "date,Observed\n01/02/2030,01/03/2030"
    assert read(text, date_column="observed", date_order="mdy").days == {date(2030, 1, 3)}
    assert read(text, date_column="date", date_order="dmy").days == {date(2030, 2, 1)}


def test_an_endless_event_is_listed_for_the_years_around_today() -> None:
    content = read_ics(ics("DTSTART:19701126 RRULE:FREQ=YEARLY;BYMONTH=11;BYDAY=4TH"), None, this_year=2030)
    assert {date(2025, 11, 27), date(2030, 11, 28), date(2040, 11, 22)} <= content.days
    assert "end of 2040" in content.warnings[0]


def test_a_repeated_window_keeps_its_local_time_when_the_clocks_change() -> None:
    content = read(ics("DTSTART;TZID=Europe/Berlin:20300325T090000 DURATION:PT1H RRULE:FREQ=WEEKLY;COUNT=2"))
    assert [start.hour for start, _ in sorted(content.windows)] == [8, 7]


@pytest.mark.parametrize(
    ("properties", "hours"),
    [
        ("DURATION:PT8H", [8]),
        ("DURATION:PT24H", [24]),
        ("DURATION:P1D", [23]),
        ("DURATION:P1DT1H", [24]),
        ("DTEND;TZID=Europe/Berlin:20300331T060000 RRULE:FREQ=DAILY;COUNT=2", [7, 7]),
        ("DURATION:PT1H RDATE;VALUE=PERIOD;TZID=Europe/Berlin:20301026T220000/PT8H", [1, 8]),
    ],
)
def test_hours_are_exact_and_days_follow_the_clocks(properties: str, hours: list[int]) -> None:
    windows = sorted(read(ics(f"DTSTART;TZID=Europe/Berlin:20300330T220000 {properties}")).windows)
    assert [(end - start).total_seconds() / 3600 for start, end in windows] == hours


@pytest.mark.suite("long")
def test_a_line_may_be_folded_anywhere() -> None:
    zone_lines = (
        "BEGIN:VTIMEZONE\nTZID:Zürich und Umgebung\n"
        "BEGIN:STANDARD\nDTSTART:16011028T030000\nRRULE:FREQ=YEARLY;BYDAY=-1SU;BYMONTH=10\n"
        "TZOFFSETFROM:+0200\nTZOFFSETTO:+0100\nEND:STANDARD\n"
        "BEGIN:DAYLIGHT\nDTSTART:16010325T020000\nRRULE:FREQ=YEARLY;BYDAY=-1SU;BYMONTH=3\n"
        "TZOFFSETFROM:+0100\nTZOFFSETTO:+0200\nEND:DAYLIGHT\nEND:VTIMEZONE\n"
    )
    for name in ("W. Europe Standard Time", "Zürich und Umgebung"):
        line = f"DTSTART;TZID={name}:20300701T220000".encode()
        for at in range(1, len(line), 2):
            event = b"BEGIN:VEVENT\n%s\r\n %s\nDURATION:PT1H\nEND:VEVENT\n" % (line[:at], line[at:])
            content = parse_calendar(
                b"BEGIN:VCALENDAR\n%s%sEND:VCALENDAR" % (zone_lines.encode(), event), TextOptions()
            )
            assert content.windows == {tuple(datetime(2030, 7, 1, hour, tzinfo=UTC) for hour in (20, 21))}
