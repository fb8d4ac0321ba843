import pytest

from raftsched.cli.calendars.table import parse_condition
from tests.unit.cli.calendars.samples import ics, read

PORTS = ics(
    r"DTSTART:20310501 CATEGORIES:North,Closed SUMMARY:Feast\,moved",
    r'DTSTART:20310502 categories;X-BY="a:b":North CATEGORIES:Half DESCRIPTION:Observance\nMore',
    "DTSTART:20310503 CATEGORIES:Süd,Closed X-PORT:Kiel",
    "DTSTART:20310504",
)


def days(text: str, *where: str) -> list[int]:
    content = read(text, where=[*map(parse_condition, where)])
    assert not content.warnings
    return sorted(day.day for day in content.days)


def test_events_of_different_categories_get_a_warning() -> None:
    content = read(PORTS)
    assert len(content.days) == 4
    assert "several categories ('North', 'Closed', 'Half', 'Süd', '')" in content.warnings[0]
    assert not read(PORTS, every_row=True).warnings
    assert days(ics("DTSTART:20310501 CATEGORIES:a,b", "DTSTART:20310502 CATEGORIES:B,A")) == [1, 2]


@pytest.mark.parametrize(
    ("where", "expected"),
    [
        ("CATEGORIES=Closed", [1, 3]),
        ("categories=north", [1, 2]),
        ("categories=north categories!=half", [1]),
        ("categories=süd categories=", [3, 4]),
        ("summary=Feast,moved", [1]),
        ("description!=observance", [1, 3, 4]),
        ("x-port=kiel categories=closed", [3]),
    ],
)
def test_events_are_selected_by_any_property(where: str, expected: list[int]) -> None:
    assert days(PORTS, *where.split()) == expected


def test_a_changed_occurrence_has_its_own_category_or_that_of_its_series() -> None:
    text = ics(
        "DTSTART:20310501 RRULE:FREQ=DAILY;COUNT=3 CATEGORIES:Closed",
        "RECURRENCE-ID:20310502 DTSTART:20310502 CATEGORIES:Half",
        "RECURRENCE-ID:20310503 DTSTART:20310509",
    )
    assert days(text, "categories=closed") == [1, 9]


@pytest.mark.parametrize(("where", "cause"), [("type!=x", "the property 'TYPE'"), ("categories=x", "'x'.*'North")])
def test_a_mistaken_condition_is_refused(where: str, cause: str) -> None:
    with pytest.raises(ValueError, match=f"no event has {cause}"):
        days(PORTS, where)
