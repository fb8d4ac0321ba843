"""A terminal gets only colours and progress bars, and a pipe plain text, wherever the output is cut into parts."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsched.cli.printing.attempt_output import OutputFilter

WRITTEN = "\x1b[1;31mred\x1b[0m\r\n 10%\r\x1b[K100%\r\n\x1b]0;title\x07\x1b[2A\u202e\x9b\n\x1b[32mend\x1b["
ESCAPED = r"\x1b]0;title\x07\x1b[2A\u202e\x9b" + "\n"


def converted(parts: list[str], *, is_terminal: bool) -> str:
    text = OutputFilter(is_terminal=is_terminal)
    return "".join(map(text.convert, parts)) + text.end()


def test_colours_and_progress_bars_reach_only_a_terminal() -> None:
    on_terminal = f"\x1b[1;31mred\x1b[0m\r\n 10%\r\x1b[K100%\r\n{ESCAPED}\x1b[32mend\\x1b[\x1b[0m\n"
    assert converted([WRITTEN], is_terminal=True) == on_terminal
    assert converted([WRITTEN], is_terminal=False) == f"red\n100%\n{ESCAPED}end\\x1b[\n"


@pytest.mark.suite("long")
@given(st.lists(st.text("\x1b[];01mKH\r\né\x07", max_size=6), max_size=8), st.booleans())
def test_cuts_change_nothing_and_let_nothing_else_through(parts: list[str], is_terminal: bool) -> None:
    text = converted(parts, is_terminal=is_terminal)
    assert text == converted(["".join(parts)], is_terminal=is_terminal)
    plain = re.sub(r"\x1b\[[01;]*m|\x1b\[[01]?K|\r", "", text) if is_terminal else text
    assert plain.replace("\n", "").isprintable()


def test_an_endless_line_is_passed_on() -> None:
    assert OutputFilter(is_terminal=False).convert("x" * 100_000)
