"""The digests under which job keys are stored."""

from itertools import groupby, product

from raftsched.store.jobs import key_rows


def test_keys_of_any_length_and_handler_have_different_digests_of_one_size() -> None:
    texts = ["".join(letters) for length in range(1, 6) for letters in product("a \0ÿ", repeat=length)]
    digests = {key_rows.digest(key_rows.scope("default", handler), text) for handler in "gh" for text in texts}
    assert len(digests) == 2 * len(texts)
    assert {*map(len, digests)} == {key_rows.DIGEST_BYTES}


def test_keys_that_end_in_consecutive_numbers_are_adjacent() -> None:
    scope = key_rows.scope("default", "h")
    stored = sorted(range(1_000, 4_000), key=lambda number: key_rows.digest(scope, f"thumbnail-of-post-{number}"))
    assert len([*groupby(number // 1_000 for number in stored)]) == 3
