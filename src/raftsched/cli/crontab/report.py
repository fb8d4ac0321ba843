"""Turns the outcome of an import into its report: a row for each line, the plan as `apply` prints it, and notes.

Every text that quotes the crontab passes through this module, which masks its passwords.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

import click

from raftsched.cli.apply.report import print_results
from raftsched.cli.crontab.file import Remark
from raftsched.cli.crontab.jobs import ImportedJob, next_runs
from raftsched.cli.crontab.kept_options import NEWER_SETTINGS
from raftsched.cli.crontab.plans import PlannedJob
from raftsched.cli.crontab.rollout import Mode, Outcome
from raftsched.cli.parsing.values import wall_clock_ms
from raftsched.cli.printing.output import local_time, print_table, shortened
from raftsched.client import Ensured, EnsureOutcome, FieldDifference
from raftsched.common.escapes import escape_controls
from raftsched.common.masking import mask, mask_value

_SHOWN_RUNS = 3


@dataclass(frozen=True)
class Line:
    """The import's outcome for one line. `line` is 0 for an existing job whose line is no longer in the file.

    `outcome` is one of: registered, unchanged, replaced, differs, refused, valid, cancelled, left, would register,
    would replace, would cancel. "replaced" means updated in place. "differs" and "left" mean that a job needs an update
    or a cancellation that was not made. "valid" means that nothing was done, because another line is refused.
    """

    line: int
    outcome: str
    text: str
    name: str = ""
    job_id: int | None = None
    next_run_times: Sequence[datetime] = ()
    user: str | None = None
    reason: str = ""


@dataclass(frozen=True)
class Report:
    """All that an import prints. `results` is None if the import has not asked the cluster."""

    outcome: Outcome
    mode: Mode
    lines: list[Line]
    results: list[Ensured] | None
    notes: list[Remark]
    warnings: list[Remark]

    def document(self) -> dict[str, Any]:
        options = self.outcome.plan.options
        return {
            "source": options.source,
            "time_zone": options.time_zone,
            "lines": self.lines,
            "notes": [*self.notes, *self.warnings],
            "application": options.application,
            "results": self.results or [],
        }

    def print(self) -> None:
        def row(line: Line) -> tuple[Any, ...]:
            runs = "\n".join(local_time(run) for run in line.next_run_times)
            return (line.line or None, line.outcome, line.job_id, line.user, runs, line.name, shortened(line.text, 60))

        taken, options = [line for line in self.lines if line.outcome != "refused"], self.outcome.plan.options
        columns = ("line", "outcome", "job", "user", "next runs", "name", "text")
        empty = "no line was taken" + ("" if self.lines else ": the file has no schedule line")
        print_table(columns, map(row, taken), empty=empty)
        if self.results:
            click.echo()
            print_results(self.results, dry_run=self.mode.dry_run, read={})
        click.echo(escape_controls(f"\nsource: {options.source}; queue: {options.queue}"))
        click.echo(f"time zone where no CRON_TZ is set: {options.time_zone}")
        if self.outcome.plan.lacks_time_zone:
            click.echo("a first import needs --tz with the time zone of the host")
        if any(line.line and not line.user for line in taken):
            click.echo("a first import needs --user for the lines without a user")
        for line in taken:
            if line.reason:
                click.echo(f"line {line.line}: {line.reason}" if line.line else f"job {line.job_id}: {line.reason}")
        for kind, remarks in (("note", self.notes), ("warning", self.warnings)):
            for one in remarks:
                where = f"line {one.line}: " if one.line else ""
                click.echo(escape_controls(f"{where}{kind}: {one.reason}"), err=kind == "warning")
        for line in self.lines:
            if line.outcome == "refused":
                text = f"line {line.line} refused: {line.reason[:500]}\n    {line.text[:200]}"
                click.echo(escape_controls(text), err=True)
        if self.outcome.plan.refused:
            click.echo("an import with a refused line changes nothing; correct those lines, or remove them", err=True)


def report_of(outcome: Outcome, mode: Mode | None, notes: Sequence[Remark], warnings: Sequence[Remark]) -> Report:
    """Builds the report. `mode` is None without a cluster."""
    plan = outcome.plan
    mode = None if plan.refused else mode
    # Without --sync, a job differs in one of the newer settings only if its option was given.
    given = [name for name in NEWER_SETTINGS if name not in plan.options.omitted]
    lines = [Line(one.line, "refused", one.text, reason=one.reason) for one in map(_masked, plan.refused)]
    lines += [_line(one, outcome.results.get(one.line.entry.line), mode, given) for one in plan.planned]
    if plan.refused:
        lines = [line if line.outcome == "refused" else replace(line, outcome="valid") for line in lines]
    lines.sort(key=lambda line: line.line)
    notes, warnings, results = [*notes, *plan.notes], [*warnings, *plan.warnings], None
    if mode is not None:
        lines += _lines_of_removed(outcome, mode)
        changed = [(one, outcome.results.get(one.line.entry.line)) for one in plan.planned]
        results = [_with_masked_payload(result, one) for one, result in changed if result] + outcome.pruned
        if mode.sync:
            warnings += _mass_cancellation(outcome, mode)
        elif count := sum(1 for one in plan.planned if one.job and one.job.has_hashed_name):
            reason = (
                f"{count:,} jobs are from an earlier release; --sync gives them readable names and the new defaults"
            )
            notes.append(Remark(0, "", reason))
        elif count := sum(map(_lacks_stderr_report, plan.planned)):
            notes.append(Remark(0, "", f"{count:,} of the jobs will report standard error only after a --sync"))
    return Report(outcome, mode or Mode(), lines, results, [*map(_masked, notes)], [*map(_masked, warnings)])


def _lacks_stderr_report(one: PlannedJob) -> bool:
    return one.job is not None and one.line.shell.reports_stderr and not one.job.shell.reports_stderr


def _masked(remark: Remark) -> Remark:
    return Remark(remark.line, mask(remark.text), mask(remark.reason))


def _line(one: PlannedJob, result: Ensured | None, mode: Mode | None, given: Collection[str]) -> Line:
    job_id, reason = (result.id or None) if result else one.job.id if one.job else None, ""
    if mode is None:
        word = "would register"
    elif result is None:
        differences = ", ".join(_differences(one, given))
        word = "differs" if differences else "unchanged"
        reason = differences and f"registered before with another {differences}; --sync replaces it"
    elif not result.changed:
        word = "unchanged"
    elif result.outcome in (EnsureOutcome.CREATED, EnsureOutcome.REVIVED):
        word = "would register" if mode.dry_run else "registered"
    else:
        word = "would replace" if mode.dry_run else "replaced"
    entry, runs = one.line.entry, next_runs(one.spec, wall_clock_ms(), _SHOWN_RUNS)
    return Line(entry.line, word, mask(entry.text), one.spec.name or "", job_id, runs, one.line.traits.user, reason)


def _differences(one: PlannedJob, given: Collection[str]) -> list[str]:
    """Names what --sync would change in a line's job, apart from its name and labels."""
    assert one.job is not None
    assert one.was is not None
    old, new, was, now = one.job.spec, one.spec, one.was, one.line.traits
    old_shell, new_shell = one.job.shell, one.line.shell
    pairs = {
        "command": ((old_shell.command, was.stdin), (now.command, now.stdin)),
        "schedule": (was.schedule, now.schedule),
        "time zone": (was.time_zone, now.time_zone),
        "user": (was.user, now.user),
        "environment": (was.environment, now.environment),
        # A job that earlier releases imported may not report its standard error, although its line is the same.
        "stderr comment": (old_shell.reports_stderr and not new_shell.reports_stderr, False),
        "harmless comment": (old_shell.harmless_statuses, new_shell.harmless_statuses),
        "queue": (old.queue, new.queue),
        "overlap": (old.overlap, new.overlap),
        "max-attempts": (old.retry, new.retry),
        **{
            name.replace("_", "-"): (getattr(old, name), getattr(new, name))
            for name in ("run_timeout", "jitter", *given)
        },
    }
    return [name for name, (before, after) in pairs.items() if before != after]


def _lines_of_removed(outcome: Outcome, mode: Mode) -> Iterator[Line]:
    def left(job: ImportedJob, reason: str) -> Line:
        return Line(0, "left", "", job.name, job.id, reason=reason)

    for job in outcome.plan.gone:
        if not mode.sync:
            yield left(job, "no line matches this job; --sync cancels it")
        elif job.id in outcome.obstacles:
            yield left(job, outcome.obstacles[job.id])
        else:
            yield Line(0, "would cancel" if mode.dry_run else "cancelled", "", job.name, job.id)


def _mass_cancellation(outcome: Outcome, mode: Mode) -> Iterator[Remark]:
    """Warns if the file looks like another crontab than the one that a host had.

    That is so if it cancels all of the host's jobs, or at least half of them in an import that adds lines or has
    --move-from. A move also cancels the doubles of the moved jobs, which is no loss.
    """
    plan = outcome.plan
    moved = {one.line.traits.command for one in plan.planned if one.job and one.job.host == mode.move_from}
    lost = Counter(job.host for job in plan.gone if job.host == mode.move_from or job.shell.command not in moved)
    staying = Counter(one.job.host for one in plan.planned if one.job)
    may_be_mistaken = mode.move_from or any(one.job is None for one in plan.planned)
    for host, gone in lost.items():
        if not staying[host] or (gone >= staying[host] and may_be_mistaken):
            count = f"{gone:,} of the {gone + staying[host]:,}" if staying[host] else f"ALL {gone:,}"
            yield Remark(
                0,
                "",
                f"this import {'would cancel' if mode.dry_run else 'has cancelled'} {count} jobs that the queue "
                f"{host} had from {plan.options.source}. If they are from another host's crontab, give each crontab "
                "its own --queue or --source, and import both again",
            )


def _with_masked_payload(result: Ensured, one: PlannedJob) -> Ensured:
    """Replaces the payload's difference by those of its parts. The cluster's excerpt may begin within a password."""
    differences = [difference for difference in result.differences if difference.field != "payload"]
    if one.job is not None and len(differences) < len(result.differences):
        old, new = one.job.shell, one.line.shell
        for name, before, after in (
            ("command", old.command, new.command),
            ("stdin", old.stdin, new.stdin),
            ("user", old.user or "", new.user or ""),
        ):
            differences += [FieldDifference(f"payload.{name}", mask(before), mask(after))] * (before != after)
        for name in sorted(old.env.keys() | new.env.keys()):
            values = old.env.get(name), new.env.get(name)
            shown = ("" if value is None else mask_value(name, value) or '""' for value in values)
            differences += [FieldDifference(f"payload.env.{name}", *shown)] * (values[0] != values[1])
    return replace(result, differences=tuple(differences))
