"""Puts headings into long help pages: the list of commands, and the options of `job create` and `job update`."""

from typing import Any

import click

# An option belongs to the first section that lists the beginning of its flag.
_SECTIONS = {
    "Schedule": "run-at cron every start end exclude gap fold calendar tz depends-on rule jitter max-runs",
    "Payload": "payload content-type",
    "Queueing": "queue priority tenant concurrency",
    "Failures": "max-attempts initial-backoff max-backoff backoff max-elapsed no-retry-on run-timeout pause-after",
    "Overlapping and missed runs": "overlap catch-up",
    "Retention": "keep",
}
_GENERAL = "Options"


class JobCommand(click.Command):
    """A command that takes the settings of a job."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        sections: dict[str, list[tuple[str, str]]] = {title: [] for title in (_GENERAL, *_SECTIONS)}
        for option in self.get_params(ctx):
            if isinstance(option, click.Option) and (record := option.get_help_record(ctx)):
                sections[_section_of(option.opts[0].lstrip("-"))].append(record)
        for title, records in sections.items():
            with formatter.section(title):
                formatter.write_dl(records)


def _section_of(flag: str) -> str:
    return next((title for title, starts in _SECTIONS.items() if flag.startswith(tuple(starts.split()))), _GENERAL)


class MainGroup(click.Group):
    """Lists its commands under headings, in the order of their registration."""

    def __init__(self, *arguments: Any, **settings: Any) -> None:
        super().__init__(*arguments, **settings)
        self._sections: dict[str, tuple[click.Command, ...]] = {}

    def add_section(self, title: str, *commands: click.Command) -> None:
        self._sections[title] = commands
        for command in commands:
            self.add_command(command)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002
        width = max(map(len, self.commands))
        with formatter.section("Commands"):
            for title, commands in self._sections.items():
                with formatter.section(title):
                    formatter.write_dl([(str(one.name).ljust(width), one.get_short_help_str(80)) for one in commands])
