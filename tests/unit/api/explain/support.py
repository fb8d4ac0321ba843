"""Asks why, and checks what holds for every answer."""

import shlex
from typing import Any

import click

from raftsched.cli.main import main
from raftsched.client import Explanation
from tests.unit.api.harness import Harness


def checked(answer: Explanation, reasons: str, *words: str) -> Explanation:
    """The answer has exactly these reasons, its first sentence has these words, and its commands exist."""
    assert [one.reason for one in (answer, *answer.also)] == reasons.split(), answer
    assert [word for word in words if word not in answer.summary] == [], answer.summary
    for one in (answer, *answer.also):
        command: click.Command = main
        arguments = shlex.split(one.command)[1:]
        while isinstance(command, click.Group) and arguments and arguments[0] in command.commands:
            command = command.commands[arguments.pop(0)]
        if one.command:
            assert command is not main, one.command
            command.make_context("raftsched", arguments, **main.context_settings)
    return answer


async def why(harness: Harness, job: int | str, reasons: str, *words: str, **asked: Any) -> Explanation:
    return checked(await harness.client.explain(job, **asked), reasons, *words)
