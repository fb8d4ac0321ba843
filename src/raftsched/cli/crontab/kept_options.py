"""Derives the options that an import omits from the crontab's existing jobs, so that an edit changes nothing else.

An existing line keeps its own job's settings. Those may have been changed by hand, so a new line does not inherit them.
It gets the options that the imports have recorded in the jobs' labels: the most common value, or in a tie the oldest.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from typing import Any

from raftsched.cli.crontab.file import DIALECTS, Crontab, Remark
from raftsched.cli.crontab.jobs import START_DEADLINE, ImportedJob, ImportOptions
from raftsched.cli.printing.exit_codes import USAGE, Failure
from raftsched.cli.printing.output import duration_ms
from raftsched.client import JobSpec, OverlapPolicy, RetryPolicy
from raftsched.model.durations import format_duration, parse_duration_ms

# The settings that jobs with hashed names lack, although nobody has turned them off.
NEWER_SETTINGS = ("start_deadline", "at_most_once", "at_most_once_grace")
# Maps each field of ImportOptions that is kept to the name of its option.
OPTION_NAMES = {
    name: "tz" if name == "time_zone" else name.replace("_", "-")
    for name in ("user", "time_zone", "dialect", "overlap", "max_attempts", "run_timeout", "jitter", *NEWER_SETTINGS)
}
_MAX_NAMED_VALUES = 20
# A job has a label for each option that differs from `_DEFAULTS`, so always one for the time zone.
_LABELS = {name: f"crontab.option.{option}" for name, option in OPTION_NAMES.items()}
_DEFAULTS = ImportOptions(source="", queue="", time_zone="", at_most_once=True)
# The other options are durations.
_PARSERS: dict[str, Callable[[str], Any]] = {
    "user": str,
    "time_zone": str,
    "dialect": lambda text: DIALECTS[DIALECTS.index(text)],
    "overlap": lambda text: OverlapPolicy(text.upper()),
    "max_attempts": int,
    "at_most_once": lambda text: text != "false",
}


class KeptOptions:
    """The options of one import, completed from `jobs`, oldest first. `common` has the options of a new line."""

    def __init__(self, crontab: Crontab, options: ImportOptions, jobs: Sequence[ImportedJob]) -> None:
        self._given = options
        self._omitted = options.omitted - ({"user"} if any(entry.user for entry in crontab.entries) else set())
        # A zone that equals the job's CRON_TZ says nothing about --tz, unless the dialect ignores that variable.
        self._trusts_every_zone = all(map(_has_cron_tz, jobs)) and any(
            entry.environment.get("CRON_TZ") and not entry.time_zone for entry in crontab.entries
        )
        counts = defaultdict[str, Counter[Any]](Counter)
        for job in jobs:
            recorded = self._recorded_by(job)
            # Earlier releases changed a job's user without its label, which must not give a new line to root.
            if self.keeps_user and job.shell.user and recorded.get("user") in (None, "root"):
                recorded["user"] = job.shell.user
            for name, value in recorded.items():
                counts[name][value] += 1
        self.common = replace(options, **{name: values.most_common(1)[0][0] for name, values in counts.items()})
        self.lacks_time_zone = "time_zone" in self._omitted and "time_zone" not in counts
        # The kept values that differ from the defaults, as they would be typed. `of_line` adds to them.
        self._kept: dict[str, None] = {}

    @property
    def keeps_user(self) -> bool:
        return "user" in self._omitted

    def of_line(self, job: ImportedJob | None) -> ImportOptions:
        """Returns the options of the job's line, or of a new one. Raises Failure if the jitter reaches the deadline."""
        options = replace(self.common, **self._recorded_by(job) | self._shown_by(job)) if job else self.common
        if not options.at_most_once:
            options = replace(options, at_most_once_grace=None)
        kept = {
            name: _as_typed(option, getattr(options, name))
            for name, option in OPTION_NAMES.items()
            if getattr(options, name) != getattr(self._given, name)
        }
        rivals = [*kept.keys() & {"jitter", "start_deadline"}]
        if len(rivals) == 1 and options.is_deadline_too_short:
            raise Failure(
                f"--start-deadline must be longer than --jitter, and the jobs keep {kept[rivals[0]]}",
                exit_code=USAGE,
                advice=f"give both options, or --reset {OPTION_NAMES[rivals[0]]}",
            )
        self._kept |= dict.fromkeys(kept.values())
        return options

    def with_record(self, spec: JobSpec, job: ImportedJob | None, *, is_sync: bool) -> JobSpec:
        """Returns the spec of the job's line, or of a new one, with the labels that record the import's options."""
        if job and not is_sync and not _has_record(job):
            # The job stays as it is, and a written file must agree with it.
            return spec
        options = replace(self.common, **self._recorded_by(job)) if job else self.common
        labels = {key: value for key, value in spec.labels.items() if key not in _LABELS.values()}
        for name, key in _LABELS.items():
            if (value := getattr(options, name)) != getattr(_DEFAULTS, name):
                labels[key] = _text(value)
        return replace(spec, labels=labels)

    def notes(self) -> Iterator[Remark]:
        """Yields a note if a line has kept a value other than the default."""
        if self._kept:
            values = ", ".join([*self._kept][:_MAX_NAMED_VALUES])
            yield Remark(0, "", f"kept from the existing jobs: {values}; --reset OPTION returns one to its default")

    def _recorded_by(self, job: ImportedJob) -> dict[str, Any]:
        """Returns the values of the omitted options at the job's last import. Earlier releases recorded none."""
        if not _has_record(job):
            return {name: value for name, value in self._shown_by(job).items() if name in ("user", "time_zone")}
        values = {name: getattr(_DEFAULTS, name) for name in self._omitted}
        for name in self._omitted:
            # A label that somebody has made unreadable counts as missing.
            with suppress(KeyError, ValueError):
                values[name] = _PARSERS.get(name, _duration)(job.spec.labels[_LABELS[name]])
        return values

    def _shown_by(self, job: ImportedJob) -> dict[str, Any]:
        """Returns the values of the omitted options that can be read from the job."""
        spec, shell = job.spec, job.shell
        values = {name: getattr(spec, name, None) for name in self._omitted}
        values |= {"user": shell.user, "max_attempts": (spec.retry or RetryPolicy()).max_attempts or 1}
        # A deadline that is the default stays the default, so that it follows a new jitter.
        jitter = spec.jitter if isinstance(spec.jitter, timedelta) else timedelta()
        is_default = spec.start_deadline == START_DEADLINE + jitter
        values["start_deadline"] = None if is_default else spec.start_deadline or timedelta()
        unknown = {"dialect", *(name for name in NEWER_SETTINGS if job.has_hashed_name and not getattr(spec, name))}
        if not shell.command:
            unknown.add("user")
        if _has_cron_tz(job) and not self._trusts_every_zone:
            unknown.add("time_zone")
        return {name: values[name] for name in self._omitted - unknown}


def kept_dialect(options: ImportOptions, jobs: Sequence[ImportedJob]) -> str | None:
    """Returns the dialect in which to read the crontab of these jobs. Unlike other options, it precedes the reading."""
    return KeptOptions(Crontab(), options, jobs).common.dialect


def _has_record(job: ImportedJob) -> bool:
    return bool(job.spec.labels.get(_LABELS["time_zone"]))


def _has_cron_tz(job: ImportedJob) -> bool:
    return job.shell.env.get("CRON_TZ") == job.spec.time_zone


def _duration(text: str) -> timedelta:
    return timedelta(milliseconds=parse_duration_ms(text))


def _text(value: Any) -> str:
    if isinstance(value, timedelta):
        return format_duration(duration_ms(value))
    return str(value).lower() if isinstance(value, bool | OverlapPolicy) else str(value)


def _as_typed(option: str, value: Any) -> str:
    if isinstance(value, bool):
        return f"--{option}" if value else f"--no-{option}"
    return f"--{option} {_text(value)}"
