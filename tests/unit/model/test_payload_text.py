"""A payload reads as the same text, whichever encoder wrote it and however it is split into parts."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsched.model.payload_text import PREVIEW_BYTES, PREVIEW_LENGTH, Phrase, preview

TEXTS = st.text('aZü😀"\\/<\n u0:=, ', min_size=1, max_size=12)


def encodings(text: str) -> list[bytes]:
    """Returns the JSON of Python, of JavaScript, and of encoders that escape slashes and HTML, as PHP and Go do."""
    plain = json.dumps({"name": text}, ensure_ascii=False, separators=(",", ":"))
    return [one.encode() for one in (json.dumps([text]), plain, plain.replace("/", "\\/").replace("<", "\\u003c"))]


def in_parts(payload: bytes, size: int) -> list[bytes]:
    return [payload[start : start + size] for start in range(0, len(payload), size)]


@given(TEXTS, TEXTS, st.integers(1, 14))
def test_a_value_is_found_in_every_encoding(before: str, wanted: str, size: int) -> None:
    phrase = Phrase(wanted.swapcase())
    for payload in (*encodings(before + wanted), f"plain {before}{wanted}".encode()):
        assert phrase.is_in_payload(payload)
        assert phrase.is_in_parts(in_parts(payload, size))
    assert all(before + wanted in preview(payload) for payload in encodings(before + wanted))


@given(
    st.lists(st.sampled_from([*in_parts(b'"\\un0\xc3\xbc ', 1), b"\\ud83d", b"\\ude00", b"\\u00fc"])),
    TEXTS,
    st.integers(1, 14),
)
def test_parts_give_the_result_of_the_whole_even_for_broken_json(pieces: list[bytes], wanted: str, size: int) -> None:
    payload, phrase = b"".join(pieces), Phrase(wanted[:2])
    assert phrase.is_in_parts(in_parts(payload, size)) == phrase.is_in_payload(payload)
    preview(payload).encode()


@pytest.mark.parametrize(
    ("wanted", "payload", "is_found"),
    [
        ("order_id=4711", b'{"order_id":4711}', True),
        ("order_id=4711", b'{\n  "order_id": "4711"\n}', True),
        ('"order_id": 4711', b'{"order_id":4711}', True),
        ('"a": 1, "b": 2', b'{"a":1,"b":2}', True),
        ("order_id=47,", b'{"order_id":4711,"n":1}', False),
        ('"order_id": "47"', b'{"order_id":"4711"}', False),
        ("order_id=4711", b'{"order_id":1,"n":4711}', False),
        ("GRÖSSE", b'["Gr\\u00f6\\u00dfe"]', True),
        ("5317", b'["\\u5317"]', False),
        ("a b", b'["ab"]', False),
        ("a.c", b"abc", False),
        ("C:\\new", b"copy C:\\new", True),
        ("4711", b"\x81\xa2id\xa44711\xff", True),
    ],
)
def test_what_a_phrase_matches(wanted: str, payload: bytes, is_found: bool) -> None:
    assert Phrase(wanted).is_in_payload(payload) == is_found


@pytest.mark.parametrize(
    ("payload", "shown"),
    [
        (b"", ""),
        (b"x" * PREVIEW_LENGTH, "x" * PREVIEW_LENGTH),
        (("x" + "€" * 5_000).encode(), "x" + "€" * (PREVIEW_LENGTH - 1) + "…"),
        (json.dumps("😀" * 5_000).encode(), '"' + "😀" * (PREVIEW_LENGTH - 1) + "…"),
        (b'["\\ud83d"]', '["?"]'),
        (b"\x89PNG", "(binary) 89 50 4e 47"),
        (bytes(100), "(binary) " + " ".join(["00"] * 32) + "…"),
    ],
    ids=lambda value: ascii(value[:10]),
)
def test_a_preview_is_short_and_valid_text(payload: bytes, shown: str) -> None:
    assert preview(payload[:PREVIEW_BYTES]) == shown


@pytest.mark.parametrize(
    ("phrase", "payload", "excerpt"),
    [
        ("order_id=4711", '{"a": 1, "old_order_id": "47110", "b": 2}', "old_order_id=47110"),
        ("4711", '{"a":1,"sum": 14711.5}', "sum=14711.5"),
        ("ann@example.org", '{"to":"Jo.Ann@example.org.uk"}', "to=jo.ann@example.org.uk"),
        ("to=Ann", '{"to": "Ann M\\u00fcller"}', "to=Ann müller"),
        ('"id":1,', '{"id": 1, "b": 2}', '"id":1,'),
        ("12", '{"argsrepr":"(7, 123)"}', "123"),
        ("12", "21", ""),
    ],
)
def test_an_excerpt_has_the_whole_value_wherever_a_part_ends(phrase: str, payload: str, excerpt: str) -> None:
    for end in range(len(payload)):
        assert Phrase(phrase).excerpt_of_parts([payload[:end].encode(), payload[end:].encode()]) == excerpt
