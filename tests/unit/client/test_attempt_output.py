"""An attempt's output is masked, keeps both ends, and gives each byte a lasting offset, however it is written."""

import random
import threading

import pytest

from raftsched.client.attempt.attempt_output import BATCH_LENGTH, HANDLER_HEAD_BYTES, HANDLER_TAIL_BYTES, AttemptOutput
from raftsched.common import masking
from raftsched.common.access_tokens import TOKEN_PREFIX

KEY = "-----BEGIN PRIVATE KEY-----\n" + ("Zq9" * 20 + "\n") * 3 + "Zq9=\n-----END PRIVATE KEY-----"
SECRETS = ["Zq9/Zq9&Zq9é!", "Zq9%2fZq9&amp;Zq9\\u00e9!", "Bearer Zq9", f"{TOKEN_PREFIX}{'9' * 40}", KEY]


@pytest.fixture(autouse=True)
def registered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(masking, "_registered", {})
    masking.register("test", SECRETS[0], "Zq9")


def whole(output: AttemptOutput) -> str:
    return output.kept().read(0, 1 << 20)[1]


@pytest.mark.parametrize("secret", SECRETS, ids=["plain", "escaped", "labelled", "token", "key"])
def test_a_secret_is_masked_if_a_viewer_reads_after_every_character(secret: str) -> None:
    output, shown = AttemptOutput(), ""
    for character in f"a {secret} b":
        output.write(character)
        assert whole(output).startswith(shown)
        shown = whole(output)
        assert not {"Z", "9"} & set(shown)
    assert shown.endswith("*** b")


@pytest.mark.parametrize("text", ["50 % ----", "follow", "Bearer ", TOKEN_PREFIX[:-1]])
def test_ordinary_text_is_not_held_back(text: str) -> None:
    output = AttemptOutput()
    output.write(text)
    assert whole(output) == text


@pytest.mark.parametrize(("text", "final"), [("a Zq", "a Zq"), ("a Zq9/Zq9", "a ***"), (KEY[:100], "***")])
def test_the_end_releases_what_was_held_back(text: str, final: str) -> None:
    output = AttemptOutput()
    output.write(text)
    assert "Z" not in whole(output)
    output.end()
    output.write("too late")
    assert whole(output) == final


def test_no_part_of_a_secret_shows_around_a_gap() -> None:
    output = AttemptOutput()
    output.write("a " + KEY[:100])
    output.skip(1_000)
    output.write(KEY[50:] + "." * 2 * masking.LONGEST_SECRET)
    kept = output.kept()
    assert (kept.head, set(kept.tail)) == (b"a ", set(b"."))
    assert kept.size == 102 + 1_000 + len(KEY[50:]) + 2 * masking.LONGEST_SECRET


@pytest.mark.parametrize("seed", range(5))
def test_reads_return_whole_characters_at_their_offsets(seed: int) -> None:
    chance, output, written = random.Random(seed), AttemptOutput(), b""
    for _ in range(30):
        text = "".join(chance.choices("aé日😀\n", k=7)) * chance.choice([1, 30, 300, BATCH_LENGTH // 6])
        output.write(text)
        written += text.encode()
        for kept in (output.kept(), output.kept().shortened()):
            assert kept.size == len(written)
            assert written.startswith(kept.head)
            assert written.endswith(kept.tail)
            for asked in (chance.randrange(kept.size), max(len(kept.head) - 9, 0), max(kept.size - 2_000, 0)):
                offset, shown = kept.read(asked, 1_024)
                assert offset >= asked
                assert len(shown.encode()) <= 1_024
                assert written[offset:].startswith(shown.encode())
    assert 0 <= HANDLER_HEAD_BYTES - len(kept.head) < 4
    assert 0 <= HANDLER_TAIL_BYTES - len(kept.tail) < 4


def test_concurrent_writers_lose_nothing() -> None:
    output = AttemptOutput()

    def write() -> None:
        for _ in range(10_000):
            output.write("123456789\n")

    threads = [threading.Thread(target=write) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert output.kept().size == 400_000
