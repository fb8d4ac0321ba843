"""Groups the many options of `job create` and `job update` under headings in their help pages."""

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
