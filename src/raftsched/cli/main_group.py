"""The top-level click group, which lists and completes its commands without importing them.

`raftsched --help` loads neither a command nor the client. The first command that is looked up imports `loading.py`, and
with it the client.
"""

from collections.abc import Iterator, MutableMapping, Sequence
from typing import TYPE_CHECKING, Any

import click

from raftsched.common.escapes import escape_missing_characters

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem


class LazyCommand:
    """Describes a top-level command that has not been imported.

    `locations` has the command's "module:attribute", relative to `raftsched.cli`, followed by those of any subcommands
    that are defined in other modules. `summary` repeats the first sentence of its help. `needs` names the top-level
    modules that it imports beyond the SDK's dependencies. tests/unit/cli/test_main_group.py checks the summary, and
    tests/unit/test_client_package.py the modules.
    """

    def __init__(self, summary: str, *locations: str, needs: Sequence[str]) -> None:
        self.name = locations[0].partition(":")[2].replace("_", "-")
        self.summary = summary
        self.locations = locations
        self.needs = needs


class _Commands(MutableMapping[str, click.Command]):
    """Maps names to commands, and imports each on first use, so that one command does not load the others' code."""

    def __init__(self) -> None:
        self.entries: dict[str, LazyCommand | click.Command] = {}

    def __getitem__(self, name: str) -> click.Command:
        if isinstance(entry := self.entries[name], LazyCommand):
            from raftsched.cli.loading import load

            return load(name, entry.locations, entry.needs)
        return entry

    def __setitem__(self, name: str, command: click.Command) -> None:
        self.entries[name] = command

    def __delitem__(self, name: str) -> None:
        del self.entries[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self.entries)

    def __len__(self) -> int:
        return len(self.entries)


class MainGroup(click.Group):
    """The top-level group. Its help lists the commands under headings, in the order in which they were added."""

    def __init__(self, *arguments: Any, **settings: Any) -> None:
        super().__init__(*arguments, **settings)
        self.commands = self._commands = _Commands()
        self.sections: dict[str, Sequence[LazyCommand]] = {}

    def main(self, *arguments: Any, **settings: Any) -> Any:
        """Configures the output encoding before anything is printed, including help pages, and then runs
        the command.
        """
        escape_missing_characters()
        return super().main(*arguments, **settings)

    def add_section(self, title: str, *commands: LazyCommand) -> None:
        """Registers commands under a help heading."""
        self.sections[title] = commands
        self._commands.entries.update((command.name, command) for command in commands)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name, command, rest = super().resolve_command(ctx, args)
        if command and not ctx.resilient_parsing:
            from raftsched.cli.loading import report_installation

            report_installation(command, as_json="--json" in rest or bool(ctx.params.get("as_json")))
        return name, command, rest

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002
        width = max(map(len, self.commands))
        with formatter.section("Commands"):
            for title, commands in self.sections.items():
                with formatter.section(title):
                    formatter.write_dl([(command.name.ljust(width), command.summary) for command in commands])

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list["CompletionItem"]:
        from click.shell_completion import CompletionItem

        summaries = sorted((one.name, one.summary) for commands in self.sections.values() for one in commands)
        names = [CompletionItem(name, help=summary) for name, summary in summaries if name.startswith(incomplete)]
        # The method of click.Group would import each command for its summary. That of its base completes the options.
        return names + click.Command.shell_complete(self, ctx, incomplete)
