"""Every help page explains each option, starts its sentences with a subject, and has a summary that fits 80 columns."""

import inspect
import re
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from raftsched.cli.main import main
from raftsched.model import errors
from tests.unit.cli.all_commands import COMMANDS

VAGUE_START = re.compile(r"(?:^|[.:;!?]\s+)(?:what|who|those|which|of|as)\s.{0,40}", re.IGNORECASE)


@pytest.mark.parametrize("path", COMMANDS)
def test_a_help_page_follows_the_writing_rule(path: str) -> None:
    command = COMMANDS[path]
    options = {option.opts[0]: option.help or "" for option in command.params if isinstance(option, click.Option)}
    assert [flag for flag, text in options.items() if not text[:1].isupper()] == []
    for text in (command.help, command.epilog or "", *options.values()):
        assert VAGUE_START.findall(text) == []
    page = CliRunner().invoke(main, [*path.split(), "-h"], terminal_width=78)
    assert page.exit_code == 0
    assert all(flag in page.stdout for flag in options)
    assert [line for line in page.stdout.partition("Commands:")[2].splitlines() if line.endswith("...")] == []


@pytest.mark.parametrize("path", ["job create", "job update"])
def test_a_jobs_options_are_listed_once_with_the_common_ones_first(path: str) -> None:
    page = CliRunner().invoke(main, [*path.split(), "-h"]).stdout.partition("\nCommon options:\n")[2]
    listed = re.findall(r"^  (?:-h, )?(--[a-z-]+)", page, re.MULTILINE)
    flags = [option.opts[0] for option in COMMANDS[path].params if isinstance(option, click.Option)]
    assert sorted(listed) == sorted([*flags, "--help"])
    assert listed[:4] == ["--name", "--run-at", "--cron", "--every"]
    assert listed[-4:] == ["--node", "--timeout", "--json", "--help"]


def test_the_default_messages_of_errors_follow_the_writing_rule() -> None:
    for _, error in inspect.getmembers(errors, inspect.isclass):
        if issubclass(error, errors.RaftschedError):
            assert VAGUE_START.findall(error.__doc__) == []


def test_the_version_and_tab_completion_are_offered() -> None:
    assert "version" in CliRunner().invoke(main, ["-V"]).stdout
    typed = {"_RAFTSCHED_COMPLETE": "bash_complete", "COMP_WORDS": "raftsched dead", "COMP_CWORD": "1"}
    assert "dead-letter" in CliRunner().invoke(main, env=typed).stdout


@pytest.mark.parametrize("file", ["cluster/monitoring/alerts.yml", "src/raftsched/model/alert_words.py"])
def test_the_commands_that_alerts_advise_exist(file: str) -> None:
    advice = re.findall(
        r'(?:`|: )raftsched ([a-z]+(?:[ -][a-z]+)*)([^`"]*)', (Path(__file__).parents[3] / file).read_text()
    )
    assert advice
    for path, rest in advice:
        flags = {flag for option in COMMANDS[path].params for flag in option.opts}
        assert set(re.findall(r"--[a-z-]+", rest)) <= flags
