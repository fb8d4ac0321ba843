"""Reads a crontab's jobs from the cluster, and carries out the plan of its import.

`apply` does the work, except that it cannot rename a job. So a job that changes its name, such as one with the hashed
name of an earlier release, is first updated in place. That update is atomic and keeps the job's id and next tick. A
repeated import recognizes the job under either name, so an import may be interrupted at any point.
"""

import re
import shlex
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, fields, replace
from datetime import datetime
from pathlib import PurePath
from typing import Any

from raftsched.cli.crontab.file import Crontab, Remark
from raftsched.cli.crontab.jobs import SOURCE_LABEL, ImportedJob, ImportOptions, spec_of_job, variables_of
from raftsched.cli.crontab.plans import ImportPlan, PlannedJob, plan_import
from raftsched.cli.hosts.labels import HOST_LABEL
from raftsched.cli.printing.exit_codes import USAGE, Failure
from raftsched.cli.printing.progress import Show
from raftsched.cli.worker.shell_payload import SHELL_HANDLER
from raftsched.client import (
    AlertKind,
    AlertRule,
    Ensured,
    EnsureOutcome,
    FieldDifference,
    Job,
    JobSpec,
    JobState,
    ResourceKind,
    SyncClient,
)
from raftsched.client.errors import (
    JobNotFound,
    NameTaken,
    OwnedByOther,
    RaftschedError,
    UnknownName,
)
from raftsched.client.messages.payloads import encode_payload

# A recurring job in one of these states may still run.
_UNFINISHED_STATES = (JobState.SCHEDULED, JobState.PAUSED)
# An import is planned up to this many times while concurrent imports take the names that it has chosen.
_ROUNDS = 20


@dataclass(frozen=True)
class Mode:
    """What an import may do. Without `sync`, it only creates the jobs of new lines."""

    sync: bool = False
    dry_run: bool = False
    # The queue whose jobs of the same source join the import, or "".
    move_from: str = ""
    # Fail before any change unless the host can run its jobs.
    requires_host: bool = False


@dataclass
class Outcome:
    """What an import has done, or would do."""

    plan: ImportPlan
    # The effect on the job of each line, by the line's number. Without --sync, only new lines have one.
    results: dict[int, Ensured] = field(default_factory=dict)
    pruned: list[Ensured] = field(default_factory=list)
    # Why a job whose line is gone could not be cancelled, by its id.
    obstacles: dict[int, str] = field(default_factory=dict)


class _Outdated(Exception):
    """Another caller has made or renamed a job since the plan read the jobs."""


class Rollout:
    """One import into a cluster. Its methods raise the SDK's errors, and Failure."""

    def __init__(
        self, client: SyncClient, options: ImportOptions, mode: Mode, show: Show, written: Sequence[ImportedJob] = ()
    ) -> None:
        self._client, self._mode, self._show, self._written = client, mode, show, written
        self._options = options
        self._hosts = {options.queue, mode.move_from} - {""}
        # Names that another application owns, although no job may have them any more.
        self._owned_names: set[str] = set()

    def run(self, crontab: Crontab, check: Callable[[ImportPlan], None]) -> Outcome:
        """Plans and makes the import, unless a line is refused. `check` gets the plan before any change."""
        host_problem = self._host_problem()
        for _ in range(_ROUNDS):
            try:
                plan = self._plan(crontab)
                if plan.refused:
                    return Outcome(plan)
                if host_problem and plan.planned:
                    plan.warnings.append(Remark(0, "", host_problem))
                self._check_channels(plan)
                check(plan)
                return self._sync(plan) if self._mode.sync else self._create_new(plan)
            except (_Outdated, NameTaken):
                continue
        raise Failure("other callers keep changing the jobs of this host", advice="repeat the command")

    def earlier_jobs(self) -> Sequence[ImportedJob]:
        """Returns the jobs whose options the import keeps."""
        found = self._jobs(labels={SOURCE_LABEL: self._options.source})
        return [job for job in found if job.host in self._hosts] or self._written or self._last_cancelled()

    def _host_problem(self) -> str:
        """Returns why the host cannot run its jobs, or "". With --require-host, raises Failure instead."""
        try:
            (host,) = self._client.hosts([self._options.queue], linearizable=True)
        except RaftschedError:
            if self._mode.requires_host:
                raise
            return ""
        paused = f"The host {host.name} cannot run its jobs: its queue is paused." if host.paused else ""
        if (problem := host.problem or paused) and self._mode.requires_host:
            raise Failure(problem, advice="nothing was changed; check --queue and the host's service")
        return problem

    def _check_channels(self, plan: ImportPlan) -> None:
        """Warns if no channel would get the alerts about the host, or about a line's standard error or failure."""
        if not plan.planned:
            return
        gaps, namespace = [], self._client.namespace
        # The caller may lack the right to list rules or channels.
        with suppress(RaftschedError):
            rules = [*self._client.alert_rules()]
            if not all(any(_reports_failures(rule, one) for rule in rules) for one in plan.planned):
                gaps.append(
                    "no alert rule with a channel covers all these jobs, so nobody is told when a run fails. Add one "
                    f"with: raftsched alert rule put failed dead_letter --channel NAME --namespace {namespace}"
                )
            if not any(channel.cluster_alarms for channel in self._client.alert_channels()):
                gaps.append(
                    "no alert channel has cluster alarms, so nobody is told when a command writes to standard error or "
                    "the host is down. Add one with: raftsched alert channel put NAME --url URL --cluster-alarms"
                )
        if gaps:
            plan.warnings.append(Remark(0, "", "; and ".join(reversed(gaps))))

    def _plan(self, crontab: Crontab) -> ImportPlan:
        found = self._jobs(labels={SOURCE_LABEL: self._options.source})
        jobs = [job for job in found if job.host in self._hosts]
        former = () if jobs else self._written or self._last_cancelled()
        plan = plan_import(crontab, self._options, jobs, self._is_foreign, may_rename=self._mode.sync, former=former)
        if plan.planned and not jobs:
            self._check_other_hosts(plan, found)
            self._check_other_sources(plan)
        return plan

    def _check_other_hosts(self, plan: ImportPlan, of_source: Sequence[ImportedJob]) -> None:
        """Warns if the crontab may have moved here from another host. `of_source` has its source's jobs on all hosts.

        A move cancels the jobs whose lines the file lacks. So a host is proposed only if the file has the commands of
        at least half of its jobs.
        """
        commands = {one.line.traits.command for one in plan.planned}
        totals = Counter(job.host for job in of_source)
        shared = Counter(job.host for job in of_source if job.shell.command in commands)
        if alike := [host for host, count in shared.most_common() if 2 * count >= totals[host]]:
            host, more = alike[0], len(alike) - 1
            reason = (
                f"the queue {host}{f' (and {more:,} more)' if more else ''} runs {shared[host]:,} of these commands "
                f"from {self._options.source} too. That is right for another host's crontab. If this crontab has "
                f"changed its queue, its work is doubled until you import it with --sync --move-from {host}, which "
                f"leaves {host} no job from that source"
            )
            plan.warnings.append(Remark(0, "", reason))

    def _check_other_sources(self, plan: ImportPlan) -> None:
        """Warns if the queue runs most of a new crontab's commands already, from another source.

        With --sync, raises Failure if the file looks like another checkout of that source, because no later --sync
        would remove the doubles. The file is not taken for that source: a wrong guess would prune another's jobs.
        """
        options, by_source = self._options, defaultdict[str, list[ImportedJob]](list)
        for job in self._jobs(queue=options.queue, handler=SHELL_HANDLER, recurring=True):
            if (source := job.spec.labels.get(SOURCE_LABEL)) and source != options.source:
                by_source[source].append(job)
        lines = [one.line.traits for one in plan.planned]
        reasons = []
        for source, jobs in by_source.items():
            shells = [job.shell for job in jobs]
            commands = {(one.command, one.user) for one in shells}
            if 2 * (count := sum((line.command, line.user) in commands for line in lines)) < len(lines):
                continue
            finding = f"the queue {options.queue} already runs {count:,} of these commands, from {source}"
            same = f"--source {shlex.quote(source)}"
            whole = {(one.command, one.user, variables_of(one)) for one in shells}
            is_copy = 2 * sum((line.command, line.user, line.environment) in whole for line in lines) > len(lines)
            has_same_name = options.is_source_local and PurePath(source).name == PurePath(options.source).name
            if is_copy and has_same_name and self._mode.sync:
                advice = f"give {same} if this is the same crontab, or a new --source if both are to run"
                raise Failure(finding, exit_code=USAGE, advice=advice)
            reasons.append(f"{finding}. If this is the same crontab, its work is doubled; its imports need {same}")
        plan.warnings += [Remark(0, "", reason) for reason in reasons[:1]]

    def _jobs(self, **filters: Any) -> list[ImportedJob]:
        """Returns the matching jobs that can be a line's job, oldest first."""
        try:
            found = [*self._client.list(**filters, linearizable=True)]
        except UnknownName:
            # Nothing was ever registered in the namespace.
            return []
        whole = (self._client.get(job.id) if job.omitted_payload_bytes else job for job in found if _counts(job))
        return sorted(map(_imported, whole), key=lambda job: job.id or 0)

    def _last_cancelled(self) -> list[ImportedJob]:
        """Returns the crontab's jobs that were cancelled last. Earlier ones may have outdated options."""
        by_time = defaultdict[datetime, list[Job]](list)
        with suppress(UnknownName):
            for job in self._client.list(labels={SOURCE_LABEL: self._options.source}, linearizable=True):
                if job.cancel_time and _imported(job).host in self._hosts:
                    by_time[job.cancel_time].append(job)
        return [_imported(self._client.get(job.id)) for job in by_time[max(by_time)]] if by_time else []

    def _is_foreign(self, name: str) -> bool:
        """Whether the name, which none of the listed jobs has, is in use. `apply` would adopt a job without an owner.

        The name of a job of this crontab that has been cancelled or pruned is free.
        """
        if name in self._owned_names:
            return True
        self._show(f"choosing the name {name}")
        try:
            job = self._client.get_by_name(name, linearizable=True)
        except (JobNotFound, UnknownName):
            return False
        is_own = job.labels.get(SOURCE_LABEL) == self._options.source and job.labels.get(HOST_LABEL) in self._hosts
        if is_own and _counts(job):
            raise _Outdated
        return not is_own and job.state != JobState.CANCELLED

    def _create_new(self, plan: ImportPlan) -> Outcome:
        new = [one for one in plan.planned if one.job is None]
        return Outcome(plan, _by_line(new, self._apply([one.spec for one in new], new) if new else []))

    def _sync(self, plan: ImportPlan) -> Outcome:
        planned = plan.planned
        # The preview validates everything before the first change, and shows the differences of the jobs to rename.
        displaced = {job.name for job in _displaced(plan)}
        now_named = [replace(one.spec, name=_name_in_preview(one, displaced)) for one in planned]
        results = previews = self._apply(now_named, planned, prune=True, dry_run=True)
        if not self._mode.dry_run:
            gone = self._free_names(plan)
            # Only an application's own jobs can be pruned, and those of earlier releases have no owner yet.
            if gone:
                self._apply(gone, [])
            for done, one in enumerate(planned):
                self._show(f"updated {done:,} of {len(planned):,} jobs")
                if one.is_renamed:
                    self._update(one)
            results = self._apply([one.spec for one in planned], planned, prune=True)
        shown = [
            _after_renaming(one, preview) if one.is_renamed or self._mode.dry_run else result
            for one, preview, result in zip(planned, previews, results, strict=False)
        ]
        pruned = {job.id: _result(job.name, EnsureOutcome.PRUNED, job) for job in plan.gone}
        pruned |= {one.id: one for one in results if one.outcome == EnsureOutcome.PRUNED}
        return Outcome(plan, _by_line(planned, shown), [*pruned.values()])

    def _free_names(self, plan: ImportPlan) -> list[JobSpec]:
        """Renames the jobs whose names other jobs are to get. Returns the specs of the jobs to prune."""
        names = {}
        for job in (*_displaced(plan), *(job for job in plan.gone if not job.name)):
            assert job.id is not None
            names[job.id] = self._client.update(job.id, name=f"{job.host}/former-{job.id}").name
        return [replace(job.spec, name=names.get(job.id or 0, job.name)) for job in plan.gone]

    def _update(self, one: PlannedJob) -> None:
        assert one.job is not None
        assert one.job.id is not None
        self._client.update(one.job.id, **_changes(one.job.spec, one.spec))

    def _apply(
        self, specs: Sequence[JobSpec], planned: Sequence[PlannedJob], *, prune: bool = False, dry_run: bool = False
    ) -> Sequence[Ensured]:
        """Applies `specs`, of which the first are those of `planned`."""
        try:
            return self._client.apply(
                specs,
                application=self._options.application,
                prune=prune,
                dry_run=dry_run,
                take_over=bool(self._mode.move_from),
                progress=lambda done, total: self._show(f"made {done:,} of {total:,} changes"),
            )
        except OwnedByOther as error:
            position = int(found[0]) if (found := re.search("[0-9]+", error.field)) else len(specs)
            if position < len(planned) and planned[position].job is None:
                self._owned_names.add(planned[position].spec.name or "")
                raise _Outdated from error
            advice = f"change that job in its application, or remove its label {SOURCE_LABEL} there"
            raise Failure(error.message, reason=error.reason, advice=advice) from error


def _counts(job: Job) -> bool:
    """Whether the job can be a line's job. The import ignores other jobs, and reuses their names."""
    has_ended = job.state == JobState.COMPLETED and bool(job.end or job.max_runs)
    return not job.workflow_id and (job.state in _UNFINISHED_STATES or has_ended)


def _reports_failures(rule: AlertRule, one: PlannedJob) -> bool:
    return (
        rule.kind in (AlertKind.DEAD_LETTER, AlertKind.REPEATED_FAILURES)
        and bool(rule.channels)
        and rule.job in (None, one.spec.name, one.job and one.job.id)
        and rule.labels.items() <= one.spec.labels.items()
        and rule.queue in ("", one.spec.queue)
        and rule.handler in ("", SHELL_HANDLER)
    )


def _imported(job: Job) -> ImportedJob:
    return ImportedJob(spec_of_job(job), job.id, job.state == JobState.PAUSED, job.state == JobState.COMPLETED)


def _displaced(plan: ImportPlan) -> list[ImportedJob]:
    """Returns the jobs whose names the plan gives to other jobs."""
    wanted = {one.spec.name for one in plan.planned}
    leaving = [one.job for one in plan.planned if one.job and one.is_renamed]
    return [job for job in (*plan.gone, *leaving) if job.name in wanted]


def _name_in_preview(one: PlannedJob, displaced: set[str]) -> str | None:
    if one.job is not None and one.job.name:
        return one.job.name
    return f"{one.spec.name} (new)" if one.spec.name in displaced else one.spec.name


def _after_renaming(one: PlannedJob, preview: Ensured) -> Ensured:
    name = one.spec.name or ""
    if one.job is None or not one.is_renamed:
        return replace(preview, name=name)
    differences = (FieldDifference("name", one.job.name, name), *preview.differences)
    return replace(_result(name, EnsureOutcome.UPDATED, one.job), differences=differences)


def _result(name: str, outcome: EnsureOutcome, job: ImportedJob | None) -> Ensured:
    is_paused = job is not None and job.is_paused and outcome != EnsureOutcome.PRUNED
    job_id = (job.id or 0) if job else 0
    return Ensured(kind=ResourceKind.JOB, name=name, outcome=outcome, id=job_id, differences=(), paused=is_paused)


def _by_line(planned: Sequence[PlannedJob], results: Sequence[Ensured]) -> dict[int, Ensured]:
    return {one.line.entry.line: result for one, result in zip(planned, results, strict=True)}


def _changes(old: JobSpec, new: JobSpec) -> dict[str, Any]:
    """Returns the arguments of `update` that turn one spec into the other."""
    names = [one.name for one in fields(JobSpec) if one.name not in ("payload", "content_type")]
    changes = {name: getattr(new, name) for name in names if getattr(old, name) != getattr(new, name)}
    if encode_payload(old.payload)[0] != encode_payload(new.payload)[0]:
        changes["payload"] = new.payload
    return changes
