"""The top-level group lists, completes and suggests commands without importing them."""

import os
import subprocess
import sys

import pytest

from raftsched.cli.main import main

# Runs the command, and then prints the names of all imported modules.
PROGRAM = """
import atexit, sys
from raftsched.__main__ import run
atexit.register(lambda: print("\\nmodules:", *sys.modules))
run()
"""
COMMANDS = [command for section in main.sections.values() for command in section]
COMMAND_MODULES = {f"raftsched.cli.{one.locations[0].partition(':')[0]}" for one in COMMANDS}
SLOW_MODULES = {"asyncio", "grpc", "google.protobuf", "importlib.metadata", "pydantic", "rich"}


def run(*arguments: str, **variables: str) -> tuple[str, set[str]]:
    """Returns the command's output with its errors, and the modules that it has imported."""
    command = [sys.executable, "-c", PROGRAM, *arguments]
    environment = os.environ | {"RAFTSCHED_NODES": ""} | variables
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)
    output, _, modules = done.stdout.rpartition("\nmodules:")
    assert modules, done.stderr
    return output + done.stderr, set(modules.split())


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [(["--help"], "dead-letter  List, replay and discard"), (["wroker"], "Did you mean 'worker'?")],
)
def test_the_help_and_a_typo_import_no_command_and_no_client(arguments: list[str], expected: str) -> None:
    output, modules = run(*arguments)
    assert expected in output
    assert modules & (COMMAND_MODULES | SLOW_MODULES) == set()


def test_tab_completion_of_names_imports_no_command() -> None:
    output, modules = run(_RAFTSCHED_COMPLETE="zsh_complete", COMP_WORDS="raftsched wo", COMP_CWORD="1")
    assert output.startswith("plain\nworker\nRun a worker, until SIGTERM or Ctrl-C.\nplain\nworkflow\n")
    assert modules & COMMAND_MODULES == set()


@pytest.mark.suite("long")
def test_a_command_imports_no_other_command() -> None:
    assert run("worker", "--help")[1] & COMMAND_MODULES == {"raftsched.cli.worker.command"}


def test_each_listed_summary_is_the_first_sentence_of_its_help() -> None:
    listed = {command.name: command.summary for command in COMMANDS}
    assert listed == {name: command.get_short_help_str(80) for name, command in main.commands.items()}
