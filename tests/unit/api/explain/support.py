"""Helpers that call Explain, and check the properties that every explanation must have."""

import shlex
from typing import Any

import click

from raftsched.cli.main import main
from raftsched.client import Client, Explanation, JobSpec
from tests.unit.api.harness import Harness
from tests.unit.api.support import Api


def checked(explanation: Explanation, reasons: str, *words: str) -> Explanation:
    """Asserts that the result has exactly these reasons, that its summary has these words, and that its
    commands exist.
    """
    assert [one.reason for one in (explanation, *explanation.also)] == reasons.split(), explanation
    assert [word for word in words if word not in explanation.summary] == [], explanation.summary
    for one in (explanation, *explanation.also):
        command: click.Command = main
        arguments = shlex.split(one.command)[1:]
        while isinstance(command, click.Group) and arguments and arguments[0] in command.commands:
            command = command.commands[arguments.pop(0)]
        if one.command:
            assert command is not main, one.command
            command.make_context("raftsched", arguments, **main.context_settings)
    return explanation


async def fail_all_but_one(api: Api, client: Client, count: int, handler: str = "h", **settings: Any) -> None:
    await client.create_many([JobSpec(handler, delay=0, **settings)] * (count + 1))
    api.core.fire()
    leased = api.core.lease(api.core.open_session(), limit=count)
    api.core.now_ms += 5
    api.core.fail(leased, permanent=False)


async def why(harness: Harness, job: int | str, reasons: str, *words: str, **asked: Any) -> Explanation:
    return checked(await harness.client.explain(job, **asked), reasons, *words)
