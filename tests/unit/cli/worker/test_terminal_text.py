"""The error of a failed command is readable, whatever the command wrote for a terminal."""

import pytest

from raftsched.cli.worker.shell_process import CommandResult
from raftsched.cli.worker.terminal_text import plain_text, telling_part


@pytest.mark.parametrize(
    ("written", "plain"),
    [
        ("a\tb\n\n é [0m\n", "a\tb\n\n é [0m\n"),
        ("\x1b[1;31merror\x1b(B\x1b[m: no\r\n", "error: no\n"),
        ("\x1b]8;;http://a\x1b\\link\x1b]8;;\x1b\\ \x1b]0;title\a.", "link ."),
        (" 10%\r 50%\r    \r", " 50%"),
        ("10%\x1b[2K\x1b[1G50%\x1b[3", "50%"),
        ("copy 10%\b\b\b50%", "copy 50%"),
    ],
)
def test_plain_text(written: str, plain: str) -> None:
    assert plain_text(written) == plain


@pytest.mark.parametrize(
    ("text", "part"),
    [
        ("a\n\n  b\0\n", "a\nb"),
        ("the first line\nsecond\nthird\n", "second\nthird"),
        ("Killed\nuploaded a\nhad 0 errors\n", "Killed\nuploaded a\nh…"),
        ("begun\nerror: full\ncleaning up\ndone\n", "error: full\ncleanin…"),
    ],
)
def test_a_warning_keeps_the_error_or_else_the_end(text: str, part: str) -> None:
    assert telling_part(text, 20) == part


def test_similar_lines_do_not_push_out_an_earlier_error() -> None:
    noise = [f"cannot open /srv/{number}: Permission denied" for number in range(200)]
    output = "\n".join(["gzip: disk full", *noise])
    assert telling_part(output, 300).split("\n") == ["gzip: disk full", noise[-1]]
    error = CommandResult(1, output.encode(), len(output)).describe()
    assert error.split("\n")[1:] == ["… (similar lines are left out)", "gzip: disk full", *noise[-5:]]


def test_a_progress_bar_does_not_push_the_cause_out_of_the_error() -> None:
    output = b"\x1b[31mdisk full\x1b[0m\n" + b"".join(b"\r%d of 5000" % done for done in range(2_000))
    assert CommandResult(1, output, len(output)).describe().endswith(":\ndisk full\n1999 of 5000")
