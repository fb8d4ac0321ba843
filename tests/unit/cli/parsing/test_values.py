"""How durations, moments, addresses and zones are read from the command line."""

from datetime import datetime, timedelta
from pathlib import Path

import click
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsched.cli.parsing import values
from raftsched.cli.parsing.times import parse_moment_ms
from raftsched.common.sizes import parse_size
from raftsched.model.durations import format_duration, parse_duration_ms

NOW_MS = 1_900_000_000_000


@pytest.mark.parametrize(
    ("text", "duration_ms"),
    [
        ("90s", 90_000),
        ("1h30m", 5_400_000),
        ("1h 30m", 5_400_000),
        ("1.5h", 5_400_000),
        ("2d", 172_800_000),
        ("1w", 604_800_000),
        ("250ms", 250),
        ("2.3s", 2_300),
        ("0.001s", 1),
        ("0s", 0),
        *((text, 300_000) for text in ("5 min", "5 Minutes", "5M", "5mins.", "300 sec", "PT5M", "0:05:00")),
        *((text, 5_400_000) for text in ("1,5 h", "1 hour and 30 minutes", "an hour, 30 min")),
    ],
)
def test_a_duration_is_numbers_with_units(text: str, duration_ms: int) -> None:
    assert parse_duration_ms(text) == duration_ms


@pytest.mark.parametrize(
    "text",
    [
        "",
        "90",
        "s",
        "-5s",
        "1h1h",
        "5 parsecs",
        "1e3s",
        "NaN",
        "inf",
        "0.0001s",
        "٣s",
        "1 month",
        "P1M",
        "1:30",
        "1,500s",
        "1 30m",
        "1h30",
    ],
)
def test_anything_else_is_not_a_duration(text: str) -> None:
    with pytest.raises(ValueError, match=r"duration|twice|finer"):
        parse_duration_ms(text)


def test_a_duration_fits_into_those_of_python() -> None:
    assert timedelta(milliseconds=parse_duration_ms("3650000d")) == timedelta(days=3_650_000)
    for text in ("3650000d1ms", "999999999999d", "9" * 400 + "w"):
        with pytest.raises(ValueError, match="the limit is 3650000d"):
            parse_duration_ms(text)


def test_a_size_is_a_number_with_a_unit() -> None:
    assert [parse_size(text) for text in ("0MiB", "512 MiB", "2GiB")] == [0, 512 << 20, 2 << 30]
    assert [parse_size(text) for text in ("1GB", "1.5 gib", "2Gi")] == [10**9, 3 << 29, 2 << 30]
    for text in ("", "5", "5M", "-1GiB", "1,500MB", "5%"):
        with pytest.raises(ValueError, match="is not a size"):
            parse_size(text)


def test_a_number_without_a_unit_gets_a_suggestion() -> None:
    with pytest.raises(ValueError, match="did you mean 90s"):
        parse_duration_ms("90")


@given(st.integers(min_value=0, max_value=10**12))
def test_a_written_duration_reads_back(duration_ms: int) -> None:
    assert parse_duration_ms(format_duration(duration_ms)) == duration_ms


def iso_ms(text: str) -> int:
    return round(datetime.fromisoformat(text).timestamp() * 1000)


@pytest.mark.parametrize(
    ("text", "zone", "expected_ms"),
    [
        ("now", None, NOW_MS),
        *((text, None, NOW_MS + 300_000) for text in ("in 5m", "In 5 minutes", "5min", "+5m", "5 min from now")),
        ("2h ago", None, NOW_MS - 7_200_000),
        *(
            (text, "Europe/Berlin", iso_ms("2030-01-31T20:30Z"))
            for text in (
                "2030-01-31 21.30",
                "31.1.2030, 21:30",
                "Jan 31st, 2030 at 9:30 PM",
                "2030/01/31 21h30",
                "20300131T2130",
                "20300131-2130",
                "2030-01-31-21:30:00",
                "2030-01-31@21:30",
                "20300131T1530-05",
                "20300131T153000 -0500",
                "2030-01-31T21:30+01:00:00",
                "2030-01-31 15:30:00 -0500 EST",
                "Thu Jan 31 20:30:00 UTC 2030",
                "2030-W05-4T21:30",
                "Thu, 31 Jan 2030 20:30:00 GMT",
                "2030-01-31 15:30 America/New_York",
                "2030-01-31 15:30:00.000000000 -0500",
            )
        ),
        ("01/01/2030", "UTC", iso_ms("2030-01-01T00:00Z")),
        ("2030-01-31 12am", "utc", iso_ms("2030-01-31T00:00Z")),
        ("tomorrow 9am", "UTC", iso_ms("2030-03-18T09:00Z")),
        ("noon tomorrow", "Asia/Tokyo", iso_ms("2030-03-19T03:00Z")),
        ("2030-01-31T09:00:00Z", None, iso_ms("2030-01-31T09:00:00+00:00")),
        ("2030-01-31T09:00:00.250+05:30", None, iso_ms("2030-01-31T03:30:00.250+00:00")),
        ("2030-01-31 09:00", "Europe/Berlin", iso_ms("2030-01-31T08:00:00+00:00")),
        ("2026-10-25T02:30+01:00", "Europe/Berlin", iso_ms("2026-10-25T01:30:00+00:00")),
    ],
)
def test_a_moment_is_now_or_relative_or_iso(text: str, zone: str | None, expected_ms: int) -> None:
    parsed_zone = values.parse_zone(zone) if zone else None
    assert parse_moment_ms(text, parsed_zone, NOW_MS) == expected_ms


@pytest.mark.parametrize(
    ("text", "zone", "reason"),
    [
        ("2030-01-31T09:00", None, "no UTC offset"),
        ("2026-03-29T02:30", "Europe/Berlin", "does not exist in Europe/Berlin"),
        ("2026-10-25T02:30", "Europe/Berlin", "occurs twice in Europe/Berlin"),
        ("tomorrow", None, "no UTC offset"),
        ("01/02/2030 09:00", "UTC", "YYYY-MM-DD"),
        *(
            (f"2030-01-31{rest}", "UTC", "is not a time")
            for rest in (" 09,30", " 09.5", " 09:30.5", "+01:00", " 13pm", " 09:00 CST")
        ),
        ("Fri 2030-01-31 09:00", "UTC", "is a Thursday"),
        ("2030-01-31T09-10-00", "UTC", "is not a time"),
        ("in a while", None, "is not a duration"),
        ("2030-13-01T00:00Z", None, "is not a time"),
        ("in 999999999999d", None, "is too long for a duration"),
        ("in 3650000d", None, "not within the years"),
        ("9999-12-31T23:00-05:00", None, "not within the years"),
        ("0001-01-01T00:00", "Asia/Tokyo", "not within the years"),
    ],
)
def test_an_ambiguous_or_nonexistent_time_is_refused(text: str, zone: str | None, reason: str) -> None:
    parsed_zone = values.parse_zone(zone) if zone else None
    with pytest.raises(ValueError, match=reason):
        parse_moment_ms(text, parsed_zone, NOW_MS)


@pytest.mark.parametrize("name", ["Mars/Olympus", "Factory", "", "../etc/passwd", "/etc/localtime"])
def test_an_unknown_zone_is_refused(name: str) -> None:
    with pytest.raises(ValueError, match="is not a time zone"):
        values.parse_zone(name)


def test_tz_is_required_if_the_local_zone_has_no_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("TZ", raising=False)
    place = tmp_path / "localtime"
    monkeypatch.setattr(values, "_LOCALTIME", place)
    assert values.local_zone_name() == "UTC"
    place.write_bytes(b"TZif2")
    with pytest.raises(click.UsageError, match="give --tz"):
        values.local_zone_name()
    place.unlink()
    place.symlink_to("/usr/share/zoneinfo/Europe/Berlin")
    assert values.local_zone_name() == "Europe/Berlin"
    monkeypatch.setenv("TZ", ":Asia/Tokyo")
    assert values.local_zone_name() == "Asia/Tokyo"


@pytest.mark.parametrize("text", ["127.0.0.1:7100", "node-1.example.org:1", "[::1]:65535"])
def test_an_address_is_host_and_port(text: str) -> None:
    assert values.parse_address(text) == text


@pytest.mark.parametrize("text", ["", "host", "host:", ":7100", "host:0", "host:65536", "host:x", "::1:7100", "a b:1"])
def test_anything_else_is_not_an_address(text: str) -> None:
    with pytest.raises(ValueError, match=r"HOST:PORT|port"):
        values.parse_address(text)


@pytest.mark.parametrize("text", ["host:1", "0=host:1", "-1=host:1", "x=host:1", "1=host"])
def test_a_peer_is_number_and_address(text: str) -> None:
    assert values.parse_peer("2=host:1") == (2, "host:1")
    with pytest.raises(ValueError, match=r"ID=HOST:PORT|HOST:PORT"):
        values.parse_peer(text)


@pytest.mark.parametrize(
    ("name", "advice"),
    [
        ("UTC+1", "Etc/GMT-1 "),
        ("GMT-05:00", "Etc/GMT.5 "),
        ("+05:30", "Berlin$"),
        ("PST", "Berlin$"),
        ("New York", "mean America/New_York"),
    ],
)
def test_the_suggestion_for_an_unknown_zone_never_has_another_offset(name: str, advice: str) -> None:
    with pytest.raises(ValueError, match=advice):
        values.parse_zone(name)


def test_a_keyword_may_have_capitals_and_hyphens() -> None:
    assert values.Keyword(["dead_letter"]).convert("Dead-Letter", None, None) == "dead_letter"
