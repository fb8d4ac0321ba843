"""Converts crontab lines to specs of recurring shell jobs.

Each job is named by a hash of its line's content, so that importing the same file again finds the same jobs.
"""

import hashlib
import json
import os
import re
from collections import Counter
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

from raftsched.cli.crontab.file import Crontab, Entry, Remark, split_percent
from raftsched.cli.worker.shell_payload import SHELL_HANDLER
from raftsched.client import JobSpec, OverlapPolicy, RetryPolicy
from raftsched.model.cron_input import resolve_expression
from raftsched.model.errors import RaftschedError
from raftsched.model.recurrence import CronSchedule
from raftsched.model.schedule import check_cron, ticks_after

# Imported jobs have this label. Its value identifies the crontab file.
SOURCE_LABEL = "crontab.source"

_MAX_SOURCE_LENGTH = 160
_LEFTOVER = re.compile(r"^[.#]|~$|\.(?:dpkg-\w+|ucf-\w+|rpm(?:save|orig|new))$")


@dataclass(frozen=True)
class ImportOptions:
    """The settings that all jobs of an import share. `time_zone` and `user` apply where the file names none."""

    source: str
    namespace: str
    queue: str
    time_zone: str
    user: str | None
    overlap: OverlapPolicy
    max_attempts: int
    run_timeout: timedelta | None
    jitter: timedelta | None


@dataclass(frozen=True)
class PlannedJob:
    """A crontab line and its job. `name` depends on the line's content, not on its position in the file."""

    entry: Entry
    name: str
    time_zone: str
    spec: JobSpec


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


def plan(crontab: Crontab, options: ImportOptions) -> tuple[list[PlannedJob], list[Remark]]:
    """Returns the jobs to register, and the lines that are refused for an invalid schedule or time zone."""
    planned: list[PlannedJob] = []
    refused: list[Remark] = []
    # Cron runs duplicate lines separately, so each duplicate gets its own job, with a numbered name.
    seen: Counter[str] = Counter()
    for entry in crontab.entries:
        time_zone = entry.time_zone or options.time_zone
        user = entry.user if entry.user is not None else options.user
        digest = _digest(entry, time_zone, user)
        try:
            entry = replace(entry, expression=resolve_expression(entry.expression, f"{options.source}:{digest}"))
            check_cron(entry.expression, time_zone)
        except RaftschedError as error:
            where = f"CRON_TZ {entry.time_zone}: " if error.field == "time_zone" else ""
            refused.append(Remark(entry.line, entry.text, where + error.message))
            continue
        seen[digest] += 1
        suffix = f".{seen[digest]}" if seen[digest] > 1 else ""
        name = f"crontab:{options.source}:{digest}{suffix}"
        planned.append(PlannedJob(entry, name, time_zone, _spec(entry, name, time_zone, user, options)))
    return planned, refused


def next_runs(job: PlannedJob, now_ms: int, count: int) -> list[datetime]:
    """Returns the job's next `count` ticks, computed by the same code that the cluster uses."""
    ticks_ms = ticks_after(CronSchedule((job.entry.expression,), job.time_zone), now_ms, count=count)
    return [datetime.fromtimestamp(tick_ms / 1000, UTC) for tick_ms in ticks_ms]


def _digest(entry: Entry, time_zone: str, user: str | None) -> str:
    # The hash uses the command as cronie splits it, whatever --dialect says. So a job's name does not change if another
    # dialect, or another release, treats % and backslashes differently.
    command, stdin = split_percent(entry.written_command, "cronie")
    content = [entry.expression, time_zone, user, command, stdin, sorted(entry.environment.items())]
    return hashlib.sha256(json.dumps(content).encode()).hexdigest()[:16]


def _spec(entry: Entry, name: str, time_zone: str, user: str | None, options: ImportOptions) -> JobSpec:
    return JobSpec(
        SHELL_HANDLER,
        cron=entry.expression,
        time_zone=time_zone,
        payload={"command": entry.command, "stdin": entry.stdin, "env": entry.environment, "user": user},
        namespace=options.namespace,
        name=name,
        queue=options.queue,
        labels={SOURCE_LABEL: options.source},
        retry=RetryPolicy(max_attempts=options.max_attempts),
        run_timeout=options.run_timeout,
        overlap=options.overlap,
        jitter=options.jitter,
    )
