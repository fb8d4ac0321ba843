"""A step's result keeps its type without an annotation, and stays JSON."""

import json
from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from http import HTTPStatus
from unittest import mock
from uuid import UUID

import pytest

from raftsched.client import InvalidField
from raftsched.client.flows.values import StepCodec


@dataclass
class Receipt:
    total: Decimal


def untyped() -> StepCodec:
    return StepCodec(mock.Mock(), max_bytes=1 << 16)


@pytest.mark.parametrize(
    "value",
    [
        datetime.fromisoformat("2025-01-02T03:04:05.000006"),
        Receipt(Decimal("1.50")),
        [UUID(int=1), UUID(int=2)],
        {"a": (1, date(2025, 1, 2)), "b": None, "c": [], "d": ()},
        {1: {b"\xff"}, (2, 3): HTTPStatus.OK},
        float("inf"),
        {"$python": ["set", [None]], "value": [1]},
    ],
    ids=repr,
)
def test_a_value_keeps_its_type(value: object) -> None:
    assert repr(untyped().decode(untyped().encode(value))) == repr(value)


def test_other_programs_can_read_the_value() -> None:
    def annotated() -> Receipt:
        return Receipt(Decimal("1.50"))

    stored = untyped().encode(annotated())
    assert json.loads(stored)["value"] == {"total": "1.50"}
    assert StepCodec(annotated, max_bytes=1 << 16).decode(stored) == annotated()
    assert untyped().encode({"a": [1, "b"]}) == b'{"a":[1,"b"]}'


def test_a_missing_class_is_named() -> None:
    with pytest.raises(InvalidField, match="this:Receipt is not loaded"):
        untyped().decode(b'{"$python":["this:Receipt",null],"value":{}}')
