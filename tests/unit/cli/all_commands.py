"""Maps the path of every command, such as "job create", to its click command."""

from collections.abc import Iterator

import click

from raftsched.cli.main import main


def commands(command: click.Command, path: str = "") -> Iterator[tuple[str, click.Command]]:
    yield path, command
    for name, child in getattr(command, "commands", {}).items():
        yield from commands(child, f"{path} {name}".strip())


COMMANDS = dict(commands(main))
