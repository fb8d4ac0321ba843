"""Resolving `H`, `@every` and the cron dialects of other schedulers."""

import pytest

from raftsched.model.cron import parse_cron
from raftsched.model.cron_dialects import weekday_ambiguity
from raftsched.model.cron_input import every_ms, is_hashed, resolve_expression
from raftsched.model.errors import InvalidField
from raftsched.model.limits import DAY_MS, HOUR_MS, MINUTE_MS


def numbers(expression: str, field: int) -> set[int]:
    return {int(resolve_expression(expression, f"job-{seed}").split(" ")[field]) for seed in range(2_000)}


@pytest.mark.parametrize(
    ("field", "allowed"),
    [(0, range(60)), (1, range(60)), (2, range(24)), (3, range(1, 29)), (4, range(1, 13)), (5, range(7))],
)
def test_h_can_pick_every_number_of_a_field(field: int, allowed: range) -> None:
    assert numbers("H H H H H H", field) == set(allowed)


def test_the_same_name_always_gets_the_same_number() -> None:
    # If a release changed this number, it would move every job's time.
    assert resolve_expression("H H * * *", "nightly") == "29 18 * * *"
    assert resolve_expression(" h  H * *  H", "nightly") == "29 18 * * 5"


def test_a_range_and_a_step_narrow_h() -> None:
    assert numbers("H(10-14) * * * *", 0) == {10, 11, 12, 13, 14}
    assert {resolve_expression("H/15 * * * *", f"job-{seed}") for seed in range(500)} == {
        f"{first}-59/15 * * * *" for first in range(15)
    }
    assert {resolve_expression("H(0-29)/10 * * * *", f"job-{seed}") for seed in range(500)} == {
        f"{first}-29/10 * * * *" for first in range(10)
    }
    assert {resolve_expression("0 0 * * H(mon-fri)", f"job-{seed}") for seed in range(500)} == {
        f"0 0 * * {day}" for day in range(1, 6)
    }


def test_other_terms_of_a_list_stay() -> None:
    minute = resolve_expression("H * * * *", "a").split(" ")[0]
    assert resolve_expression("5,H,*/20 0 * mar thu", "a") == f"5,{minute},*/20 0 * mar thu"
    assert not is_hashed("0 0 * mar thu")
    assert not is_hashed("@hourly")


def test_a_resolved_expression_is_valid_cron() -> None:
    for seed in range(200):
        parse_cron(resolve_expression("H/7 H(3-9)/2 H H/5 H", f"job-{seed}"))


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("H(5-2) * * * *", "minute `H(5-2)`: the range ends before it begins"),
        ("H(0-99) * * * *", "minute `H(0-99)`: 99 is not in the range 0–59"),
        ("H/0 * * * *", "minute `H/0`: a step is 1–60 here"),
        ("0 H(0-3)/5 * * *", "hour `H(0-3)/5`: a step is 1–4 here"),
    ],
)
def test_an_invalid_h_is_refused_with_advice(expression: str, message: str) -> None:
    with pytest.raises(InvalidField) as caught:
        resolve_expression(expression, "nightly")
    assert (caught.value.field, caught.value.message) == ("expression", message)


@pytest.mark.parametrize("expression", ["H() * * * *", "H-5 * * * *", "HH * * * *", "0 0 HW * *", "0 0 * * H#2"])
def test_a_malformed_h_is_refused_by_the_parser(expression: str) -> None:
    with pytest.raises(InvalidField):
        parse_cron(resolve_expression(expression, "nightly"))


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("@every 90s", 90_000),
        (" @EVERY  5m ", 5 * MINUTE_MS),
        ("@every 1h30m", HOUR_MS + 30 * MINUTE_MS),
        ("@every 2d1s", 2 * DAY_MS + 1_000),
        ("0 2 * * *", None),
        ("@everyday", None),
        ("@every 1h 30 min", 90 * MINUTE_MS),
        ("rate(1 day)", DAY_MS),
    ],
)
def test_every_gives_an_interval(expression: str, expected: int | None) -> None:
    assert every_ms(expression) == expected


@pytest.mark.parametrize(
    "expression", ["@every", "@every 5", "rate(1 month)", "@every 0s", "@every -5m", "@every 4000d"]
)
def test_a_wrong_span_is_refused(expression: str) -> None:
    with pytest.raises(InvalidField) as caught:
        every_ms(expression)
    assert caught.value.field == "expression"


@pytest.mark.parametrize(
    ("foreign", "stored"),
    [
        ("0 10 * * ? *", "0 10 * * ?"),
        ("cron(15 10 ? * 6L *)", "15 10 ? * FRIL"),
        ("0 0 12 1/1 * ? *", "0 0 12 1/1 * ?"),
        ("0 0 8 ? * 1,3#2,2/2 *", "0 0 8 ? * SUN,TUE#2,MON/2"),
        ("0 0 8 ? * L *", "0 0 8 ? * SAT"),
        ("*/10 * * * * * *", "*/10 * * * * *"),
        ("0 9 * January Monday–Wednesday", "0 9 * Jan Mon-Wed"),
    ],
)
def test_other_dialects_are_translated(foreign: str, stored: str) -> None:
    assert resolve_expression(foreign, "a") == resolve_expression(stored, "a") == stored
    parse_cron(stored)


@pytest.mark.parametrize(
    ("foreign", "advice"),
    [
        ("0 0 8 * * ? 2030", "--start and --end"),
        ("0 8 * * * 2030-2032", "is a year"),
        ("0 0 8 * * 2 *", "TUE if 0 is Sunday, or MON"),
        ("0 8 ? * 0 *", "write names"),
        ("CRON_TZ=Asia/Tokyo @daily", "--tz Asia/Tokyo"),
        ("0 6 * * * America/New_York", "--tz America/New_York"),
        ("at(2030-01-01T00:00:00)", "--run-at"),
    ],
)
def test_an_ambiguous_dialect_form_is_refused_with_advice(foreign: str, advice: str) -> None:
    with pytest.raises(InvalidField, match=advice):
        resolve_expression(foreign, "a")


def test_weekday_numbers_without_a_year_keep_their_meaning_but_are_ambiguous() -> None:
    assert resolve_expression("0 0 8 ? * 2-6", "a") == "0 0 8 ? * 2-6"
    assert "write TUE-SAT if 0 is Sunday, or MON-FRI if 1 is" in weekday_ambiguity("0 0 8 ? * 2-6")
    assert not any(map(weekday_ambiguity, ("0 8 * * 2-6", "0 0 8 ? * MON#2", "0 0 8 ? * 0-4", "0 8 ? * 2-6 *")))


def test_a_random_range_is_read_as_h() -> None:
    assert resolve_expression("0~30 ~ ~9 3~ *", "a") == resolve_expression("H(0-30) H H(1-9) H(3-12) *", "a")
