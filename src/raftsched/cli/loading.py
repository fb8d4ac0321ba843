"""Imports a top-level command if its dependencies are installed, and tells the user what the installation lacks."""

from collections.abc import Sequence
from importlib import import_module
from typing import cast

import click

from raftsched.cli.parsing.input_warnings import warn
from raftsched.cli.printing.exit_codes import USAGE, Failure, print_and_exit
from raftsched.common.installation import obstacle_to_server, warning_about_both


class _Unavailable(click.Command):
    """Stands in for a command that cannot run in this installation. Its `help` says why, and what to do."""


def load(name: str, locations: Sequence[str], needs: Sequence[str]) -> click.Command:
    """Returns the command that a LazyCommand describes, or a stand-in if it cannot run."""
    if needs and (obstacle := obstacle_to_server(needs)):
        return _Unavailable(name, help=f"`raftsched {name}` {obstacle}")
    command, *subcommands = map(_imported, locations)
    for subcommand in subcommands:
        assert isinstance(command, click.Group)
        command.add_command(subcommand)
    return command


def _imported(location: str) -> click.Command:
    module, name = location.split(":")
    return cast("click.Command", getattr(import_module(f"raftsched.cli.{module}"), name))


def report_installation(command: click.Command, *, as_json: bool) -> None:
    """Exits if the command cannot run, and warns if both distributions are installed. Call it before parsing."""
    if isinstance(command, _Unavailable):
        print_and_exit(Failure(str(command.help), exit_code=USAGE), as_json=as_json)
    if warning := warning_about_both():
        if as_json:
            warn(warning)
        else:
            # A queued warning would appear only when a worker or a node ends.
            click.echo(f"warning: {warning}", err=True)
