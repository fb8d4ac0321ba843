"""The shared encoder of results writes and refuses what `json.dumps` does."""

import json
import math
from http import HTTPStatus

import pytest

from raftsched.client.messages.failure_reports import PlainFailure
from raftsched.client.messages.results import encode_result


@pytest.mark.parametrize(
    "value", [0, True, 1e100, 2**70, [], (1, None), {"z": ['é\n"', {}], 1: -0.0, None: HTTPStatus.OK}]
)
def test_a_value_has_the_usual_text(value: object) -> None:
    assert encode_result(value) == json.dumps(value, ensure_ascii=False).encode()


def test_a_refused_value_does_not_affect_the_next() -> None:
    value: list[object] = []
    for wrong in (math.nan, {1}, {(1,): 1}, value):
        value[:] = [wrong]
        with pytest.raises(PlainFailure, match="type list that is not JSON"):
            encode_result(value)
        value[:] = [1]
        assert encode_result(value) == b"[1]"
