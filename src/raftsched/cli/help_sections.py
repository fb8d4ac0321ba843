"""Click subclasses that split long help pages into sections, and that import commands lazily.

MainGroup groups the commands of `raftsched --help`. JobCommand groups the options of `job create` and `job update`.
"""

from collections.abc import Iterator, MutableMapping, Sequence
from importlib import import_module
from typing import Any, cast

import click

from raftsched.cli.printing.escapes import escape_missing_characters
from raftsched.cli.printing.exit_codes import exit_on_failure
from raftsched.common.installation import NotInstalled, require_server
from raftsched.model.job_settings import Topic

# The help headings of options that are not a TopicOption. Such an option goes under the first heading that lists a
# prefix of its flag: "payload" also covers --payload-file.
_FLAGS = {
    Topic.SCHEDULE: "run-at cron every start end exclude gap fold calendar tz depends-on rule",
    Topic.PAYLOAD: "payload content-type",
    Topic.QUEUEING: "key if-waiting if-running max-delay",
}
_GENERAL = "Options"
# The commands of raftsched-client. All others need the server.
_WITHOUT_SERVER = {"host", "worker"}


class TopicOption(click.Option):
    """An option that is listed under the heading `topic` in its command's help."""

    def __init__(self, *arguments: Any, topic: Topic, **settings: Any) -> None:
        super().__init__(*arguments, **settings)
        self.topic = topic


class JobCommand(click.Command):
    """A command that takes a job's settings as options, and lists them by topic in its help."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        sections: dict[str, list[tuple[str, str]]] = {title: [] for title in (_GENERAL, *Topic)}
        for option in self.get_params(ctx):
            if isinstance(option, click.Option) and (record := option.get_help_record(ctx)):
                sections[_section_of(option)].append(record)
        for title, records in sections.items():
            with formatter.section(title):
                formatter.write_dl(records)


def _section_of(option: click.Option) -> str:
    if isinstance(option, TopicOption):
        return option.topic
    flag = option.opts[0].lstrip("-")
    return next((topic for topic, starts in _FLAGS.items() if flag.startswith(tuple(starts.split()))), _GENERAL)


class _Unavailable(click.Command):
    """Stands in for a command that needs the server. Whatever its arguments are, it says why it cannot run."""

    def __init__(self, name: str, reason: NotInstalled) -> None:
        super().__init__(name, short_help="Needs the server; run it to see what to install.")
        self._reason = reason

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        # Tab completion parses resiliently, and must print no error.
        if ctx.resilient_parsing:
            return []
        with exit_on_failure(as_json="--json" in args or bool(ctx.find_root().params.get("as_json"))):
            raise self._reason


class _Commands(MutableMapping[str, click.Command]):
    """Maps names to commands, and imports each on first use, so that one command does not load the others' code."""

    def __init__(self) -> None:
        self._loaded: dict[str, click.Command] = {}
        # Maps a name to the command's "module:attribute", followed by those of subcommands defined in other modules.
        self.locations: dict[str, Sequence[str]] = {}

    def __getitem__(self, name: str) -> click.Command:
        if name not in self._loaded:
            locations = self.locations[name]
            try:
                if name not in _WITHOUT_SERVER:
                    require_server(f"`raftsched {name}`")
            except NotInstalled as reason:
                return _Unavailable(name, reason)
            command, *subcommands = map(_load, locations)
            for subcommand in subcommands:
                assert isinstance(command, click.Group)
                command.add_command(subcommand)
            self._loaded[name] = command
        return self._loaded[name]

    def __setitem__(self, name: str, command: click.Command) -> None:
        self.locations[name], self._loaded[name] = (), command

    def __delitem__(self, name: str) -> None:
        del self.locations[name]
        self._loaded.pop(name, None)

    def __iter__(self) -> Iterator[str]:
        return iter(self.locations)

    def __len__(self) -> int:
        return len(self.locations)


def _load(location: str) -> click.Command:
    module, name = location.split(":")
    return cast("click.Command", getattr(import_module(f"raftsched.cli.{module}"), name))


class MainGroup(click.Group):
    """The top-level group. Its help lists the commands under headings, in the order in which they were added."""

    def __init__(self, *arguments: Any, **settings: Any) -> None:
        super().__init__(*arguments, **settings)
        self.commands = self._commands = _Commands()
        self._sections: dict[str, list[str]] = {}

    def main(self, *arguments: Any, **settings: Any) -> Any:
        """Configures the output encoding before anything is printed, including help pages, and then runs
        the command.
        """
        escape_missing_characters()
        return super().main(*arguments, **settings)

    def add_section(self, title: str, *commands: list[str]) -> None:
        """Registers commands under a help heading, without importing them.

        Each list has the command's "module:attribute", relative to `raftsched.cli`, followed by those of any
        subcommands that are defined in other modules.
        """
        for own, *others in commands:
            name = own.partition(":")[2].replace("_", "-")
            self._commands.locations[name] = own, *others
            self._sections.setdefault(title, []).append(name)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002
        width = max(map(len, self.commands))
        with formatter.section("Commands"):
            for title, names in self._sections.items():
                with formatter.section(title):
                    formatter.write_dl(
                        [(name.ljust(width), self.commands[name].get_short_help_str(80)) for name in names]
                    )
