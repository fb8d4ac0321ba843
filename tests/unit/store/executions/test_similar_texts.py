"""Each text of a column of similar texts can be read back."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsched.store.executions.similar_texts import Texts, is_valid, pack


@given(st.lists(st.text("aäöþÿ\n", max_size=6), min_size=1, max_size=5))
def test_any_texts_are_read_back_from_any_part(texts: list[str]) -> None:
    column, encoded = pack(texts), [text.encode() for text in texts]
    longest = max(map(len, encoded))
    assert is_valid(column, len(texts), longest)
    assert not is_valid(column, len(texts), longest - 1)
    for start in range(len(texts)):
        part = Texts(Texts(column).part(start, len(texts)))
        assert [part.text(at) for at in range(len(texts) - start)] == encoded[start:]
        assert part.part(0, 1) == encoded[start]


def test_an_error_that_repeats_an_id_in_its_cause_takes_only_the_ids() -> None:
    frames = "  File 'app.py', line 1\n" * 20
    texts = [f"no response for /{job}/\n{frames}caused by: /{job}/ timed out\n{frames}" for job in range(100, 1_000)]
    assert len(pack(texts)) < len(texts[0]) + 8 * len(texts)


@pytest.mark.parametrize("column", [b"\xc3", b"a\xfe", b"a\xfe\xff1", b"\xc3\xfe\xff\xa4\xffa"])
def test_a_torn_column_is_not_valid(column: bytes) -> None:
    assert not is_valid(column, 2, 100)
