"""Generates the reference of the command line from the help of each command."""

from collections.abc import Iterator

import click

from raftsched.cli.main import main


def pages() -> dict[str, str]:
    """One page for the global options, and one for each top-level command with its subcommands."""
    root = click.Context(main, info_name="raftsched", terminal_width=80, **main.context_settings)
    return {"reference/commands/index.md": _help(root, "#")} | {
        f"reference/commands/{context.info_name}.md": "\n".join(_sections(context, "#"))
        for context in _subcommands(root)
    }


def _sections(context: click.Context, heading: str) -> Iterator[str]:
    yield _help(context, heading)
    for child in _subcommands(context):
        yield from _sections(child, f"{heading}#")


def _subcommands(context: click.Context) -> Iterator[click.Context]:
    if isinstance(group := context.command, click.Group):
        for name in group.list_commands(context):
            if (command := group.get_command(context, name)) and not command.hidden:
                yield click.Context(command, parent=context, info_name=name, **command.context_settings)


def _help(context: click.Context, heading: str) -> str:
    return f"{heading} {context.command_path}\n\n```text\n{context.get_help()}\n```\n"
