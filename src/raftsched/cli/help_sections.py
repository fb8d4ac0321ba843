"""Click subclasses that split the options of `job create` and `job update` into sections of their help pages."""

from typing import Any

import click

from raftsched.model.job_settings import Topic

# The help headings of options that are not a TopicOption. Such an option goes under the first heading that lists a
# prefix of its flag: "payload" also covers --payload-file.
_FLAGS = {
    Topic.SCHEDULE: "run-at cron every start end exclude gap fold calendar tz depends-on rule",
    Topic.PAYLOAD: "payload content-type",
    Topic.QUEUEING: "key if-waiting if-running max-delay",
}
_GENERAL = "Options"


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
