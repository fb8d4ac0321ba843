from datetime import date
from itertools import permutations, product

import pytest

from raftsched.cli.calendars.table import parse_condition
from tests.unit.cli.calendars.samples import read

DAYS = {date(2031, 1, 6): "Epiphany", date(2031, 5, 1): "May Day", date(2032, 12, 25): "Christmas"}


@pytest.mark.parametrize("header", ["Year Month Day Name", "vuosi kuukausi päivä juhla", ""])
@pytest.mark.parametrize("month", ["%m", "%b", "%B"])
def test_the_columns_may_have_any_order(header: str, month: str) -> None:
    rows = [header.split(), *([str(day.year), f"{day:{month}}", str(day.day), DAYS[day]] for day in DAYS)]
    for order, delimiter in product(permutations(range(4)), ",;\t"):
        text = "\n".join(delimiter.join(row[at] for at in order) for row in rows if row)
        content = read(text)
        assert content.days == set(DAYS), text
        assert len(content.warnings) == (month == "%m" and "Year" not in header), text


@pytest.mark.parametrize(
    "text",
    [
        "2031,5,1",
        "Holidays 2031\n\nid,day_of_month,month,month_name,year\n7,1st,5.0,May,2031",
        "Year,Month,Date,Day\n2031,May,1,Thursday",
        "年,月,日\n2031年,5月,1日",
        "observed,year,month,day\n2031-05-01,2031,5,1",
        "date,lunar year,lunar month,lunar day\n2031-05-01,2031,3,9",
        "date,year\nMay 1,2031",
        "year,day,mnth\n2031,1,5",
        "month,dy,year\n5,1,2031",
        "holiday,year,month,day\n2031-05-01,2031,5,1st",
        "name,month,day\nLabour (2031-05-01),5,1",
        "Holidays,May,2031\nLabour 2031-05-01",
        "Report,2031,1,12\ndate,name\n2031-05-01,Labour",
    ],
)
def test_other_columns_and_suffixes_do_not_mislead(text: str) -> None:
    assert read(text).days == {date(2031, 5, 1)}


@pytest.mark.parametrize("header", ["observed,year,month,day", "holiday_date,lunar_year,lunar_month,lunar_day"])
def test_whole_dates_count_where_the_parts_differ(header: str) -> None:
    content = read(f"{header}\n2031-05-01,2031,5,3")
    assert content.days == {date(2031, 5, 1)}
    assert "--date-column" in content.warnings[0]


def test_options_apply_to_the_columns_of_the_file() -> None:
    assert read("1,5,2031", date_order="dmy").days == read("5,1,2031", date_order="mdy").days == {date(2031, 5, 1)}
    text = "year,month,day,status\n2031,5,1,closed\n2031,5,2,open\n2032,5,1,closed"
    with pytest.raises(ValueError, match="only some rows are closed days"):
        read(text)
    assert read(text, where=[*map(parse_condition, ("4=closed", "year=2031"))]).days == {date(2031, 5, 1)}


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("1,5,2031", "--date-order"),
        ("7,2031,5,1", "which of the numbers"),
        ("2031,5,1,2031,5,3", "which of the numbers"),
        ("month,day\n5,1", "missing or repeated"),
        ("year,month,day\n31,5,1", "four-digit year"),
        ("year,month,day\n2031,5,1\n,12,25", "'' in the column 'year'"),
        ("Tag;Monat;Jahr\n1;Mai;2031", "English name"),
        ("year,month,from,to\n2031,5,1,3", "single days"),
        ("year,month,day,hour\n2031,5,1,14", "single days"),
        ("year,month,day,edited\n2031,5,6,2030-11-20", "'edited' holds other dates"),
        ("year,month,day,edited\n2031,5,1,2030-11-20", "'edited' holds other dates"),
        ("year,week,day\n2031,18,1", "no calendar year"),
        ("lunar year,lunar month,lunar day\n2031,1,1", "no calendar year"),
        ("year,date\n2031,1 May", "must be in one"),
        ("2031-05,1", "must be in one"),
        ("1;Mai;2031", "must be in one"),
        ("n/a,Jan,2031\n1,May,2031", "not a day"),
        ("1,5,31", "four-digit year"),
    ],
)
def test_an_unclear_table_is_refused_with_its_cause(text: str, cause: str) -> None:
    with pytest.raises(ValueError, match=f"split over several columns.*{cause}"):
        read(text)
