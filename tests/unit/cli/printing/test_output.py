"""Tables fit a narrow terminal and are not cut in a pipe, and untrusted text cannot inject terminal commands."""

import json
from datetime import UTC, datetime

import click
import pytest
from click.testing import CliRunner, Result

from raftsched.cli.main import main
from raftsched.cli.printing.output import print_facts, print_json, print_table, shortened

CONTROL_TEXT = "a\x1b[2K\x9b1A\r\u202eb"


def test_control_characters_are_shown_as_escapes(capsys: pytest.CaptureFixture[str]) -> None:
    print_table(["error", "labels"], [[CONTROL_TEXT, {"key": CONTROL_TEXT}]], empty="")
    print_facts([("payload", CONTROL_TEXT.encode())])
    assert capsys.readouterr().out.count(r"a\x1b[2K\x9b1A\r\u202eb") == 3
    print_json(CONTROL_TEXT)
    printed = capsys.readouterr().out
    assert printed.strip().isprintable()
    assert json.loads(printed) == CONTROL_TEXT


def test_a_pipe_gets_whole_rows_without_trailing_blanks(capsys: pytest.CaptureFixture[str]) -> None:
    error = " ".join(["word"] * 100)
    print_table(["id", "error"], [[1, shortened(error)], [2, ""]], empty="")
    assert capsys.readouterr().out == f"id  error\n1   {error}\n2\n"


def test_a_narrow_terminal_breaks_no_value(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in (("TTY_COMPATIBLE", "1"), ("TERM", "xterm"), ("COLUMNS", "80")):
        monkeypatch.setenv(name, value)
    moment = datetime(2020, 1, 31, 9, 0, 0, 250_000, UTC)
    error = "ConnectionError: the mail server restarts"
    print_table(
        ["address", "leased", "started", "ended", "error"],
        [["127.0.0.1:21100", moment, moment, moment, error]],
        empty="",
    )
    header, row, below = click.unstyle(capsys.readouterr().out).splitlines()
    assert header.split() == ["address", "leased", "started", "ended"]
    assert row == "127.0.0.1:21100" + f"  {moment.astimezone():%Y-%m-%d %H:%M:%S}" * 3
    assert below == f"    error: {error}"


@pytest.mark.parametrize("encoding", ["latin-1", "cp437", "utf-8"])
def test_text_that_the_encoding_lacks_is_escaped_and_json_keeps_its_value(encoding: str) -> None:
    def run(*arguments: str) -> Result:
        command = (*arguments, "crontab", "import", "-", "--source", "日報", "--dry-run", "--tz", "UTC")
        return CliRunner(charset=encoding).invoke(main, command, input="@daily echo é😀\n".encode())

    people = run()
    assert people.exit_code == 0, people.exception
    assert ("日報" if encoding == "utf-8" else "\\u65e5\\u5831") in people.stdout
    assert json.loads(run("--json").stdout)["lines"][0]["text"] == "@daily echo é😀"
