"""Click subclasses that split the options of `job create` and `job update` into sections of their help pages."""

from typing import Any

import click

from raftsched.model.job_settings import Topic

_COMMON, _OTHER, _CONNECTION = "Common options", "Other options", "Connection and output"
# The options of each heading, in their order. A TopicOption that is not named here follows them, under its topic.
_FLAGS = {
    _COMMON: "name run-at cron every tz payload queue max-attempts run-timeout wait",
    Topic.SCHEDULE: "start end exclude calendar gap fold",
    Topic.PAYLOAD: "payload-file content-type",
    Topic.JOB_KEYS: "key if-waiting if-running max-delay",
    Topic.DEPENDENCIES: "depends-on rule",
    _CONNECTION: "node timeout json help",
}
_HEADINGS = {f"--{flag}": heading for heading, flags in _FLAGS.items() for flag in flags.split()}
_RANKS = {flag: rank for rank, flag in enumerate(_HEADINGS)}


class TopicOption(click.Option):
    """An option that is listed under the heading `topic` in its command's help."""

    def __init__(self, *arguments: Any, topic: Topic, **settings: Any) -> None:
        super().__init__(*arguments, **settings)
        self.topic = topic


class JobCommand(click.Command):
    """A command that takes a job's settings as options, and lists them by topic in its help."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        sections: dict[str, list[tuple[str, str]]] = {title: [] for title in (_COMMON, *Topic, _OTHER, _CONNECTION)}
        options = [option for option in self.get_params(ctx) if isinstance(option, click.Option)]
        for option in sorted(options, key=lambda one: _RANKS.get(_flag_of(one), len(_RANKS))):
            if record := option.get_help_record(ctx):
                topic = option.topic if isinstance(option, TopicOption) else _OTHER
                sections[_HEADINGS.get(_flag_of(option), topic)].append(record)
        for title, records in sections.items():
            if records:
                with formatter.section(title):
                    formatter.write_dl(records)


def _flag_of(option: click.Option) -> str:
    return max(option.opts, key=len)
