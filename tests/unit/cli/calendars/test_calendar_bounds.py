"""Every calendar file is either parsed or rejected, without a traceback and without unbounded work."""

from contextlib import suppress
from datetime import UTC, date, datetime, timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsched.cli.calendars import ics_rules
from raftsched.cli.calendars.ics import read_ics
from raftsched.cli.printing.output import to_json_value
from tests.unit.cli.calendars.samples import ics, read

CELLS = (
    *("2030-12-24", "24.12.2030", "01/02/2030", "Dec 25, 2030", "9999-12-31", "0001-01-01 00:00", "12:00", "24:00"),
    *("date", "start", "end", "days", "type", "country", "open", "0", "1", "²", "日", "x", "/", "#", '"', " ", ""),
)
TABLES = st.builds(
    lambda rows, delimiter: "\n".join(map(delimiter.join, rows)),
    st.lists(st.lists(st.sampled_from(CELLS), max_size=4), max_size=5),
    st.sampled_from(",;\t| "),
)
PROPERTIES = (
    "DTSTART:20301224 DTSTART:20301224T220000Z DTSTART;TZID=Asia/Tokyo:99991231T230000 DTSTART:00010101 DTSTART:x "
    "DTEND:20301226 DTEND:20301224T230000 DURATION:PT8H DURATION:-P1D DURATION:P99999999999W DURATION:20301224 "
    "RRULE:FREQ=WEEKLY;COUNT=3 RRULE:FREQ=YEARLY;UNTIL=PT1H RRULE:FREQ=MONTHLY;BYDAY=9MO RRULE:FREQ=YEARLY;BYMONTH=13 "
    "RRULE:COUNT=-1;FREQ=DAILY RRULE: RDATE:20301227 RDATE;VALUE=PERIOD:20301227T100000Z/PT1H RDATE:PT1H EXDATE:120000 "
    "EXDATE:20301224 RECURRENCE-ID:20301224 RECURRENCE-ID:x UID:b STATUS:CANCELLED BEGIN:VALARM END:VEVENT "
    "BEGIN:VTIMEZONE END:VTIMEZONE TZID:x BEGIN:STANDARD END:STANDARD"
)
EVENTS = st.lists(st.sampled_from(PROPERTIES.split()), max_size=4).map(" ".join)
DAYS = st.sets(st.dates(date(1970, 1, 1), date(9000, 1, 1)), min_size=1, max_size=8)
STARTS = st.sets(st.integers(0, 2**35).map(lambda s: datetime.fromtimestamp(s, UTC)), max_size=3)
ZONE = "BEGIN:VTIMEZONE TZID:x BEGIN:STANDARD DTSTART:19700101T000000 TZOFFSETFROM:+0100 TZOFFSETTO:+0100 RRULE:{} "


@given(TABLES, st.sampled_from([{}, {"date_column": "date"}, {"date_column": "1"}, {"end_column": "2"}]))
def test_any_text_is_read_or_refused(text: str, options: dict[str, str]) -> None:
    with suppress(ValueError):
        assert all(start < end for start, end in read(text, "utf-8", **options).windows)


@given(st.lists(EVENTS, max_size=2), st.sampled_from(["", "DTSTART:20301224T090000Z "]))
def test_any_events_are_read_or_refused(events: list[str], start: str) -> None:
    with suppress(ValueError):
        content = read(ics(*(start + event for event in events)))
        assert content.days or content.windows


@settings(max_examples=30)
@given(DAYS, STARTS)
def test_a_printed_calendar_reads_back(days: set[date], starts: set[datetime]) -> None:
    windows = {(start, start + timedelta(hours=30)) for start in starts}
    text = "\n".join([*map(to_json_value, days), *("/".join(to_json_value(window)) for window in windows)])
    events = [f"DTSTART;VALUE=DATE:{day:%Y%m%d}" for day in days]
    events += [f"DTSTART:{start:%Y%m%dT%H%M%SZ} DURATION:PT30H" for start in starts]
    for content in (read(text), read(ics(*events))):
        assert (content.days, content.windows) == (days, windows)


@pytest.mark.parametrize(
    ("head", "part", "times", "cause"),
    [
        ("", "2030-12-24\n", 500_001, "500,000 lines"),
        ("", "2030-12-24,", 10_000, "100,000 characters"),
        ("date" + ",x" * 199 + "\n", "2030-12-24\n", 20_000, "4,000,000 cells"),
        ("BEGIN:VCALENDAR\n", "BEGIN:VEVENT\nEND:VEVENT\n", 100_001, "100,000 events"),
        ("BEGIN:VCALENDAR\n", "BEGIN:VEVENT\n", 11, "10 components within each other"),
        ("BEGIN:VCALENDAR\n", "RDATE:" + "20301224," * 999 + "\n", 751, "750,000 values"),
    ],
    ids=["lines", "line length", "cells", "events", "nesting", "values"],
)
def test_a_file_past_a_limit_is_refused(head: str, part: str, times: int, cause: str) -> None:
    with pytest.raises(ValueError, match=cause):
        read(head + part * times + ("END:VCALENDAR" if head.startswith("BEGIN") else ""))


@pytest.mark.suite("long")
def test_ranges_that_repeat_each_other_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftsched.cli.calendars.content._MAX_LISTED_DAYS", 1_000_000)
    with pytest.raises(ValueError, match="1,000,000 listed days"):
        read("".join(f"2030-01-01/2042-01-01 break no {number}\n" for number in range(300)))


def test_recurrence_searches_are_short_and_share_one_budget_per_file(monkeypatch: pytest.MonkeyPatch) -> None:
    # The budget covers one search of 400 years, but neither two of them nor one up to the year 9999.
    monkeypatch.setattr(ics_rules, "_MAX_STEPS", 10_000)
    never = "DTSTART:20301224 RRULE:FREQ=YEARLY;BYMONTH=2;BYMONTHDAY=30;UNTIL=20310101"
    assert read_ics(ics(never), None, 2030).days == {date(2030, 12, 24)}
    with pytest.raises(ValueError, match="without a match"):
        read_ics(ics(never, never), None, 2030)


def test_rules_of_events_and_zones_may_not_repeat_too_often() -> None:
    sixty = ",".join(map(str, range(60)))
    with pytest.raises(ValueError, match="96 times a day"):
        read(ics(f"DTSTART:20301224 RRULE:FREQ=DAILY;BYMINUTE={sixty};BYSECOND={sixty}"))
    with pytest.raises(ValueError, match="about once a year"):
        read(ics(ZONE.format("FREQ=DAILY") + "END:STANDARD END:VTIMEZONE DTSTART;TZID=x:20301224T090000"))
