"""The readers of days, windows, durations and counts that options and all kinds of files share."""

from contextlib import suppress
from datetime import UTC, date, datetime, timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsched.cli.parsing.amounts import read_count, read_duration_ms
from raftsched.cli.parsing.periods import order_of, read_days, read_window
from raftsched.cli.parsing.times import parse_moment_ms, parse_past_ms
from raftsched.cli.printing.output import to_json_value
from raftsched.model.durations import format_duration
from raftsched.model.zones import zone

SEEDED = settings(derandomize=True, database=None, deadline=None, max_examples=100)
NOW_MS = 1_900_000_000_000
BERLIN = zone("Europe/Berlin")
PIECES = (
    "2030-12-24 0001-01-01 9999-12-31 24.12.2030 01/02/2030 2030-W53-7 2030 24 0 99999999999 1.5 1,5 ٣ ² Dec Tue T Z "
    "24:00 02:30 9am +14:00 -14 Europe/Berlin / - .. : _ + to in ago now tomorrow noon M m h d w P PT"
)
JUMBLES = st.lists(st.sampled_from([*PIECES.split(), " ", " ", "\0", "\udcff"]), max_size=6).map("".join)
MOMENTS = st.datetimes(datetime(1971, 1, 1), datetime(9000, 1, 1), timezones=st.just(UTC)).map(
    lambda moment: moment.replace(microsecond=moment.microsecond // 1000 * 1000)
)


@pytest.mark.parametrize("text", ["6M", "6 M", "1.5M", "6M2d"])
def test_a_capital_m_that_may_mean_months_gets_a_warning(text: str) -> None:
    warnings: list[str] = []
    assert read_duration_ms(text, warnings.append) == read_duration_ms(text.lower())
    parse_moment_ms(f"in {text}", None, NOW_MS, warn=warnings.append)
    assert ["minutes, not months" in warning for warning in warnings] == [True, True]


@pytest.mark.parametrize("text", ["6m", "1H30M", "1h 30M", "PT5M", "5M30S", "5 Minutes", "5MIN", "250MS", "0:05:00"])
def test_clear_minutes_get_no_warning(text: str) -> None:
    assert read_duration_ms(text, pytest.fail) > 0


def test_a_count_is_a_whole_number_within_its_bounds() -> None:
    assert [read_count(value) for value in (0, "0", " 7 ", "+7", "1_000", "010")] == [0, 0, 7, 7, 1000, 10]
    for value in (True, 1.5, "", "-1", "1e3", "1_", None, "9" * 5_000):
        with pytest.raises(ValueError, match="must be a whole number, 0 or more"):
            read_count(value)
    with pytest.raises(ValueError, match="1 to 9, not 0"):
        read_count(0, 1, 9)
    with pytest.raises(ValueError, match="without separators"):
        read_count("1,000")


def test_days_take_the_usual_forms() -> None:
    for text in ("2030-12-25", "25.12.2030", "20301225", "12/25/2030", "Dec 25, 2030", "2030-12-25T00:00:00"):
        assert read_days(text) == [date(2030, 12, 25)]
    assert read_days("2030-12-31/2031-1-1") == [date(2030, 12, 31), date(2031, 1, 1)]
    assert read_days("01/02/2030", order_of(["01/02/2030", "25/12/2030"])) == [date(2030, 2, 1)]


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("25/12/30", "two digits and needs four"),
        ("25-Dec-30", "two digits and needs four"),
        ("119/12/25", "another era"),
        ("47841", "spreadsheet"),
        ("01/02/2030", "with the day in some countries"),
        ("2030-12-25 09:00", "has a time of day"),
        ("2030-12-24, 2030-12-26", "is not a day"),
        ("2030-01-01/9999-01-01", "at most 5,000 days"),
    ],
)
def test_a_doubtful_day_is_refused_with_the_cause(text: str, cause: str) -> None:
    with pytest.raises(ValueError, match=cause):
        read_days(text)


def test_a_window_that_ends_with_a_bare_date_gets_a_warning() -> None:
    warnings: list[str] = []
    start, end = read_window("2030-12-24", "2030-12-26", UTC, warn=warnings.append)
    assert (end - start, "add 24:00" in warnings[0]) == (timedelta(days=2), True)
    assert read_window("2030-12-24", "2030-12-26 24:00", UTC, warn=pytest.fail) == (start, end + timedelta(days=1))
    with pytest.raises(ValueError, match="must end after it starts; add 24:00"):
        read_window("2030-12-24", "2030-12-24", UTC)
    with pytest.raises(ValueError, match="another time"):
        read_window("now", "2030-12-24", UTC)


@pytest.mark.suite("long")
@settings(SEEDED, max_examples=200)
@given(JUMBLES, JUMBLES)
def test_any_text_is_read_or_refused(text: str, other: str) -> None:
    with suppress(ValueError):
        assert read_count(text) >= 0
    with suppress(ValueError):
        assert read_duration_ms(format_duration(read_duration_ms(text))) == read_duration_ms(text)
    with suppress(ValueError):
        assert read_days(text)
    with suppress(ValueError):
        assert isinstance(parse_moment_ms(text, BERLIN, NOW_MS), int)
    with suppress(ValueError):
        assert isinstance(parse_past_ms(text, BERLIN, NOW_MS), int)
    with suppress(ValueError):
        start, end = read_window(text, other, BERLIN)
        assert start < end


@SEEDED
@given(st.dates(), st.integers(0, 2**64), st.sets(MOMENTS, min_size=2, max_size=2))
def test_printed_values_read_back(day: date, count: int, moments: set[datetime]) -> None:
    start, end = sorted(moments)
    assert read_days(to_json_value(day)) == [day]
    assert read_count(str(count)) == count
    assert read_window(to_json_value(start), end.isoformat(), None, warn=pytest.fail) == (start, end)
    assert parse_moment_ms(to_json_value(start), None, NOW_MS) == round(start.timestamp() * 1000)
