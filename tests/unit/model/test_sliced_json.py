"""Parsing in slices accepts the same texts as `json.loads`, and gives the same values."""

import json
from collections.abc import Callable

import pytest

from raftsched.model import sliced_json

TEXT = (
    r' {"a": [1, -2.5e3, "x,]\"\\", [], {}, [[true], null] , 3], "b" : {"c": "}", "c": 2}, "d": [{"e": 1},{"e": 2}]} '
)


def outcome(parse: Callable[[str], object], text: str) -> object:
    try:
        return parse(text)
    except ValueError:
        return ValueError


@pytest.mark.parametrize("length", [1, 7, 20, 80])
def test_slices_change_nothing_even_in_a_damaged_text(monkeypatch: pytest.MonkeyPatch, length: int) -> None:
    monkeypatch.setattr(sliced_json, "SLICE_LENGTH", length)
    whole = json.JSONDecoder(parse_int=str.encode, parse_float=str.encode).decode
    for text in (TEXT[:at] + other + TEXT[at + 1 :] for at in range(len(TEXT)) for other in ("", *' ,:"[}')):
        assert outcome(lambda one: sliced_json.parse(one, lambda _: None), text) == outcome(whole, text), text
