"""The bound on the number of JSON values in a body."""

import json
import random

import pytest

from raftsched.api.http.bodies import MAX_VALUES, parse_body
from raftsched.api.http.mapping import json_text
from raftsched.api.http.problems import Problem


def test_commas_count_only_outside_strings() -> None:
    text = "1,[{" * MAX_VALUES
    assert parse_body(json.dumps([text]).encode()) == [text]
    with pytest.raises(Problem, match="values"):
        parse_body(json.dumps(["\\", *[0] * MAX_VALUES]).encode())


@pytest.mark.parametrize("piece_bytes", [1, 2, 3, 7])
def test_escapes_are_read_across_pieces(monkeypatch: pytest.MonkeyPatch, piece_bytes: int) -> None:
    monkeypatch.setattr(json_text, "_COUNTED_AT_ONCE_BYTES", piece_bytes)
    draw = random.Random(piece_bytes)
    data = json.dumps(["".join(draw.choices('\\",[\n', k=draw.randrange(6))) for _ in range(200)]).encode()
    assert [json_text.has_more_values(data, most) for most in (199, 200)] == [True, False]
