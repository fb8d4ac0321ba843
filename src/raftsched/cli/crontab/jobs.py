"""Converts crontab lines to specs of recurring shell jobs, and imported jobs back to the traits of their lines.

A crontab is identified by its queue, which stands for its host, and its *source*, by default its path. The machine that
runs the import plays no part. The crontab's jobs carry both as labels, and belong to an application of their own.
"""

import hashlib
import json
import os
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, fields, replace
from datetime import UTC, datetime, timedelta
from itertools import islice
from pathlib import Path
from typing import Any

from raftsched.cli.crontab.file import Crontab, Entry, Remark, split_percent
from raftsched.cli.crontab.matching import Traits
from raftsched.cli.hosts.labels import HOST_LABEL
from raftsched.cli.worker.shell_payload import (
    HARMLESS_STATUS_VARIABLE,
    REPORT_STDERR_VARIABLE,
    SHELL_HANDLER,
    ShellPayload,
    read_payload,
)
from raftsched.client import (
    CatchUpPolicy,
    FoldPolicy,
    GapPolicy,
    JitterMode,
    Job,
    JobSpec,
    OverlapPolicy,
    Retention,
    RetryPolicy,
)
from raftsched.client.messages.payloads import encode_payload
from raftsched.model import limits
from raftsched.model.cron_input import is_hashed, resolve_expression
from raftsched.model.errors import RaftschedError
from raftsched.model.main_program import program_of
from raftsched.model.recurrence import CronSchedule
from raftsched.model.schedule import check_cron, ticks_after

SOURCE_LABEL = "crontab.source"
# Only on a job whose line has a `# name:` comment: that name.
_NAME_LABEL = "crontab.name"
# Only on a job whose line has H or ~ in its schedule: that schedule. The job itself has numbers in their place.
_SCHEDULE_LABEL = "crontab.schedule"
APPLICATION_PREFIX = "crontab."
# Long enough for a reboot or a busy worker, and short enough that the night's work does not start by day.
START_DEADLINE = timedelta(hours=1)

_MAX_SOURCE_LENGTH = 160
_LEFTOVER = re.compile(r"^[.#]|~$|\.(?:dpkg-\w+|ucf-\w+|rpm(?:save|orig|new))$")
# The name of a job that earlier releases imported: its source, a digest of its line, and a number for a duplicate.
_HASHED_NAME = re.compile(r"crontab:(?P<seed>.*:(?P<digest>[0-9a-f]{16}))(?:\.[0-9]+)?", re.DOTALL)
_MAX_TRIED_SCHEDULES = 100
# The values that a Job shows for settings that its spec has omitted.
_SHOWN_DEFAULTS = {
    "catch_up": CatchUpPolicy.LATEST,
    "jitter_mode": JitterMode.AFTER,
    "gap": GapPolicy.SHIFT,
    "fold": FoldPolicy.FIRST,
    "retention": Retention(),
}


@dataclass(frozen=True)
class ImportOptions:
    """The settings that the options give to the jobs of an import.

    `time_zone` and `user` apply where the file names none.
    """

    source: str
    queue: str
    time_zone: str
    user: str | None = None
    overlap: OverlapPolicy = OverlapPolicy.SKIP
    max_attempts: int = 1
    run_timeout: timedelta | None = None
    jitter: timedelta | None = None
    # None means START_DEADLINE plus the jitter, and zero means no deadline.
    start_deadline: timedelta | None = None
    at_most_once: bool = False
    at_most_once_grace: timedelta | None = None
    # The file has been read in this dialect. The jobs only record it.
    dialect: str | None = None
    # No option has given the source, so it depends on the machine that runs the import.
    is_source_local: bool = False
    # The fields above that hold their default only until `kept_options.py` finds their value in an existing job.
    omitted: frozenset[str] = frozenset()

    @property
    def deadline(self) -> timedelta | None:
        """The start deadline of the jobs."""
        if self.start_deadline is None:
            return START_DEADLINE + (self.jitter or timedelta())
        return self.start_deadline or None

    @property
    def is_deadline_too_short(self) -> bool:
        return bool(self.start_deadline and self.jitter and self.start_deadline <= self.jitter)

    @property
    def application(self) -> str:
        """The owner of the crontab's jobs. A path may be long and have any characters, so it is hashed."""
        digest = hashlib.sha256(json.dumps([self.queue, self.source]).encode()).hexdigest()
        return f"{APPLICATION_PREFIX}{self.queue[:40]}.{digest[:12]}"


@dataclass(frozen=True)
class ValidLine:
    """A line that can become a job. `shell.env` has the line's variables, and the settings for the worker."""

    entry: Entry
    traits: Traits
    shell: ShellPayload

    def with_options(self, options: ImportOptions) -> "ValidLine":
        """Returns the line with the user and the time zone of `options`, where the file names none."""
        user, time_zone = self.entry.user or options.user, self.entry.time_zone or options.time_zone
        traits = replace(self.traits, user=user, time_zone=time_zone)
        return ValidLine(self.entry, traits, replace(self.shell, user=user))


@dataclass(frozen=True)
class ImportedJob:
    """A job that an earlier import has made. `id` is None if the job is known only from a written file."""

    spec: JobSpec
    id: int | None = None
    is_paused: bool = False
    # The job has reached an `end` or `max_runs` that was set by hand.
    has_ended: bool = False

    @property
    def name(self) -> str:
        return self.spec.name or ""

    @property
    def has_hashed_name(self) -> bool:
        return bool(_HASHED_NAME.fullmatch(self.name))

    @property
    def host(self) -> str:
        """The queue that the job was imported to, even if somebody has moved the job since."""
        return self.spec.queue if self.has_hashed_name else self.spec.labels.get(HOST_LABEL, self.spec.queue)

    @property
    def shell(self) -> ShellPayload:
        """The payload. Its command is empty if somebody has changed it to something that is not a shell payload."""
        try:
            return read_payload(encode_payload(self.spec.payload)[0])
        except ValueError:
            return ShellPayload("")


def is_system_crontab(path: Path) -> bool:
    """Whether cron would expect a user column in the file. A symlink in /etc/cron.d counts, whatever its target."""
    places = (Path(os.path.abspath(path)), path.resolve())
    return any(place == Path("/etc/crontab") or place.parent == Path("/etc/cron.d") for place in places)


def name_notes(path: Path, dialect: str | None) -> list[Remark]:
    """Returns a note if cron may ignore the file because of its name.

    Raises ValueError if cron certainly ignores it.
    """
    if Path(os.path.abspath(path)).parent.name != "cron.d" or re.fullmatch(r"[A-Za-z0-9_-]+", path.name):
        return []
    if dialect == "debian" or _LEFTOVER.search(path.name):
        raise ValueError("cron skips a file of this name in cron.d, so its jobs do not run; rename it to import them")
    note = (
        "Debian's cron skips a file in cron.d unless its name has only letters, digits, - and _; "
        "these jobs may never have run"
    )
    return [] if dialect else [Remark(0, path.name, note)]


def default_source(path: Path) -> str:
    """Returns the default of --source: the file's absolute path, or only its end if the path is very long."""
    return str(path.resolve())[-_MAX_SOURCE_LENGTH:]


def check_lines(crontab: Crontab, options: ImportOptions) -> tuple[list[ValidLine], list[Remark]]:
    """Returns the valid lines, and those that are refused for their schedule, time zone or payload."""
    valid: list[ValidLine] = []
    refused: list[Remark] = []
    for entry in crontab.entries:
        time_zone = entry.time_zone or options.time_zone
        user = entry.user if entry.user is not None else options.user
        name = crontab.names.get(entry.line, "").removeprefix(f"{options.queue}/")
        try:
            expression = resolve_expression(entry.expression, options.source)
            check_cron(expression, time_zone)
            shell = read_payload(json.dumps(_payload(entry, _env(entry, crontab), user)).encode())
        except RaftschedError as error:
            where = f"CRON_TZ {entry.time_zone}: " if error.field == "time_zone" else ""
            refused.append(Remark(entry.line, entry.text, where + error.message))
        except ValueError as error:
            refused.append(Remark(entry.line, entry.text, str(error)))
        else:
            schedule = entry.expression[: limits.LABEL_VALUE_MAX_LENGTH] if is_hashed(entry.expression) else expression
            valid.append(ValidLine(entry, _traits(shell, schedule, time_zone, name, name), shell))
    return valid, refused


def _env(entry: Entry, crontab: Crontab) -> dict[str, str]:
    env = entry.environment | {REPORT_STDERR_VARIABLE: "1"}
    if statuses := crontab.harmless.get(entry.line):
        env[HARMLESS_STATUS_VARIABLE] = ",".join(map(str, sorted(statuses)))
    # If a real failure exits with a harmless status, only its standard error shows it. MAILTO must not silence that.
    if entry.line in crontab.ignored_stderr or (env.get("MAILTO") == "" and not statuses):
        del env[REPORT_STDERR_VARIABLE]
    return env


def variables_of(shell: ShellPayload) -> frozenset[tuple[str, str]]:
    """Returns the variables that identify a line. The settings for the worker are not among them."""
    return frozenset(
        one for one in shell.env.items() if one[0] not in (REPORT_STDERR_VARIABLE, HARMLESS_STATUS_VARIABLE)
    )


def traits_of(jobs: Sequence[ImportedJob], lines: Sequence[ValidLine]) -> list[Traits]:
    """Returns the traits that the line of each job had at the last import."""
    by_digest = {_digest(line): line.traits for line in lines} if any(job.has_hashed_name for job in jobs) else {}
    hashed = dict.fromkeys(line.traits.schedule for line in lines if is_hashed(line.traits.schedule))
    found = []
    for job in jobs:
        spec, earlier = job.spec, _HASHED_NAME.fullmatch(job.name)
        if earlier and earlier["digest"] in by_digest:
            found.append(replace(by_digest[earlier["digest"]], given_name="", name=""))
            continue
        schedule = spec.labels.get(_SCHEDULE_LABEL, spec.cron or "")
        if earlier:
            schedule = _schedule_as_written(schedule, earlier["seed"], islice(hashed, _MAX_TRIED_SCHEDULES))
        names = spec.labels.get(_NAME_LABEL, ""), job.name.removeprefix(f"{job.host}/")
        found.append(_traits(job.shell, schedule, spec.time_zone, *names))
    return found


def _traits(shell: ShellPayload, schedule: str, time_zone: str, given_name: str, name: str) -> Traits:
    program, environment = program_of(shell.command), variables_of(shell)
    return Traits(given_name, name, shell.command, shell.stdin, program, shell.user, schedule, time_zone, environment)


def _digest(line: ValidLine) -> str:
    """Returns the digest that the line's job has in a _HASHED_NAME."""
    entry = line.entry
    command, stdin = split_percent(entry.written_command, "cronie")
    environment = sorted(entry.environment.items())
    content = [entry.expression, line.traits.time_zone, line.traits.user, command, stdin, environment]
    return hashlib.sha256(json.dumps(content).encode()).hexdigest()[:16]


def _schedule_as_written(stored: str, seed: str, candidates: Iterable[str]) -> str:
    return next((one for one in candidates if resolve_expression(one, seed) == stored), stored)


def spec_of_line(
    line: ValidLine, name: str, options: ImportOptions, job: JobSpec | None, was: Traits | None
) -> JobSpec:
    """Returns the line's job. `job` is its existing job, if any, and `was` has that job's traits.

    The job keeps the settings and labels that neither a crontab nor an option can express, such as its priority. It
    also keeps the numbers that were picked for H and ~, so that it neither repeats nor misses a tick.
    """
    traits, job = line.traits, job or JobSpec(SHELL_HANDLER)
    labels = {key: value for key, value in job.labels.items() if key not in (_NAME_LABEL, _SCHEDULE_LABEL)}
    labels |= {SOURCE_LABEL: options.source, HOST_LABEL: options.queue}
    if traits.given_name:
        labels[_NAME_LABEL] = traits.given_name
    cron = _resolved(line, name, options)
    if is_hashed(line.entry.expression):
        labels[_SCHEDULE_LABEL] = traits.schedule
        cron = job.cron if job.cron and was and was.schedule == traits.schedule else cron
    return replace(
        job,
        handler=SHELL_HANDLER,
        name=name,
        cron=cron,
        every=None,
        run_at=None,
        time_zone=traits.time_zone,
        payload=_payload(line.entry, line.shell.env, traits.user),
        content_type="",
        queue=options.queue,
        labels=labels,
        retry=replace(job.retry or RetryPolicy(), max_attempts=options.max_attempts),
        run_timeout=options.run_timeout,
        overlap=options.overlap,
        overlap_limit=job.overlap_limit if job.overlap == options.overlap else 0,
        jitter=options.jitter,
        jitter_mode=job.jitter_mode if options.jitter else JitterMode.UNSPECIFIED,
        start_deadline=options.deadline,
        at_most_once=options.at_most_once,
        at_most_once_grace=options.at_most_once_grace,
    )


def _resolved(line: ValidLine, name: str, options: ImportOptions) -> str:
    """Returns the line's expression with numbers for H and ~. The name is their seed, so that hosts differ."""
    expression = resolve_expression(line.entry.expression, name)
    try:
        if is_hashed(line.entry.expression):
            check_cron(expression, line.traits.time_zone)
    except RaftschedError:
        # The name has picked a day that never comes, such as February 30. `check_lines` has accepted this other seed.
        return resolve_expression(line.entry.expression, options.source)
    return expression


def _payload(entry: Entry, env: dict[str, str], user: str | None) -> dict[str, Any]:
    # The cluster compares payloads as bytes, and `apply` sorts the keys of a file's payloads.
    return {
        "command": entry.command,
        "env": dict(sorted(env.items())),
        "stdin": entry.stdin,
        "user": user,
    }


def spec_of_job(job: Job) -> JobSpec:
    """Returns the spec that describes the job as it is, without the settings that have their defaults."""
    names = (one.name for one in fields(JobSpec) if one.name not in ("namespace", "rule"))
    given = {
        name: value for name in names if (value := getattr(job, name, None)) and value != _SHOWN_DEFAULTS.get(name)
    }
    if job.retry.max_backoff == timedelta(hours=1):
        given["retry"] = replace(job.retry, max_backoff=None)
    return JobSpec(**given)


def next_runs(spec: JobSpec, now_ms: int, count: int) -> list[datetime]:
    """Returns the next `count` ticks of a line's schedule, computed by the same code that the cluster uses."""
    ticks_ms = ticks_after(CronSchedule((spec.cron or "",), spec.time_zone), now_ms, count=count)
    return [datetime.fromtimestamp(tick_ms / 1000, UTC) for tick_ms in ticks_ms]
