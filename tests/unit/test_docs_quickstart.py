"""The commands of the quick start, typed into a terminal in their order, print what the page shows."""

import os
import pty
import re
import shlex
import subprocess
import sys
import termios
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from raftsched.cli.local.processes import Child
from tests.unit.nodes import single_node
from tests.unit.pages import ROOT, code_blocks
from tests.waiting import DEADLINE_S, until

PAGE = ROOT / "docs" / "quickstart.md"
# Each command, with the lines that follow it.
STEPS: list[tuple[str, str]] = re.findall(
    r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", "".join(code_blocks(PAGE, "console")), re.MULTILINE
)
PROGRAMS = {"python": [sys.executable], "raftsched": [sys.executable, "-m", "raftsched.cli.main"]}
# These commands only read, so they can be repeated until the job has run.
READS = ("raftsched job list", "raftsched job history", "raftsched why")
REPLAY = "raftsched dead-letter replay"
QUESTION = "[y/N]: "
COLUMNS = 118


def shapes(text: str) -> list[str]:
    """Returns the lines without what varies between runs: ids, times, weekdays, histories and column widths."""
    varying = r"(?:(?:\S*\d\S*|Mon|Tue|Wed|Thu|Fri|Sat|Sun|\++) )+"
    return [re.sub(varying, "# ", " ".join(line.split()) + " ") for line in text.splitlines() if line != "…"]


def shows(printed: str, shown: str) -> bool:
    """Whether the shown lines were printed in their order. Others, such as a spinner's, may lie between them."""
    remaining = iter(shapes(printed))
    return all(line in remaining for line in shapes(shown))


def in_terminal(command: str) -> str:
    """Returns what a command prints in a terminal as wide as the page. A question is answered with yes."""
    program, *arguments = shlex.split(command)
    keyboard, terminal = pty.openpty()
    termios.tcsetwinsize(terminal, (40, COLUMNS))
    printed = b""
    with (
        open(keyboard, "r+b", buffering=0) as user,
        subprocess.Popen([*PROGRAMS[program], *arguments], stdin=terminal, stdout=terminal, stderr=terminal) as process,
    ):
        os.close(terminal)
        # Linux reports the end of a terminal's output as an error.
        with suppress(OSError):
            while chunk := user.read(4096):
                printed += chunk
                if printed.endswith(QUESTION.encode()):
                    user.write(b"y\n")
        process.wait(DEADLINE_S)
    return re.sub(r"\x1b\[[\d;?]*[a-zA-Z]", "", printed.decode())


def output_if_shown(command: str, shown: str) -> str | None:
    printed = in_terminal(command)
    return printed if shows(printed, shown) else None


def test_only_what_varies_between_runs_may_differ() -> None:
    shown = "job 4 failed on Sun 02:24:14\n"
    assert shows("waiting\njob  17 failed on Mon 09:00:00\n", shown)
    assert not shows("job 4 succeeded on Sun 02:24:14\n", shown)


@pytest.mark.suite("long")
@pytest.mark.cluster
def test_the_commands_print_what_the_page_shows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (dev, _), (serve, greeting), *steps = STEPS
    # A node on a free port stands in for this command, whose ports are fixed.
    assert dev == "raftsched dev"
    with single_node(tmp_path) as cluster:
        monkeypatch.chdir(tmp_path)
        monkeypatch.setenv("RAFTSCHED_NODES", cluster.addresses[1])
        for name, value in {"TZ": "UTC", "TERM": "xterm", "COLUMNS": str(COLUMNS)}.items():
            monkeypatch.setenv(name, value)
        for name, code in zip(("mail.py", "send.py"), code_blocks(PAGE, "python"), strict=True):
            Path(name).write_text(code)
        # A long host name in the worker's name would change the layout of tables.
        arguments = [*shlex.split(serve)[1:], "--node", cluster.addresses[1], "--name", "vm-1"]
        worker = Child("worker", arguments, Path("worker.log"))
        worker.start()
        try:
            until(lambda: shows(worker.log_path.read_text(), greeting), "the worker's first line")
            explanation = ""
            for command, shown in steps:
                if command.startswith(READS):
                    explanation = until(partial(output_if_shown, command, shown), f"the output of {command}")
                else:
                    # Like the reader, copy the replay from the last line of `why`, which has this run's id.
                    printed = in_terminal(explanation.splitlines()[-1] if command.startswith(REPLAY) else command)
                    assert shows(printed, shown), printed
        finally:
            worker.kill()
