"""Keeps the jobs of task schedules in line with the running workers, by the protocol of 0.4.0.

Each worker compares its schedules with the cluster's in *rounds*: at its start, and then every few seconds. A round in
which nothing differs is one dry run of `Client.apply`, and writes nothing.

* A schedule that the cluster lacks is created at once.
* A *definition* is one version of a schedule's JobSpec. A starting worker applies its definition at once if the
  schedule has never had it.
* Any other change, and every removal, must wait until no running worker has the schedule as it is.

A grant for one namespace cannot list workers, so the workers vote in a label of the job instead (labels.py).
One worker votes CHANGE or REMOVE, and a worker that has the stored definition replaces that vote with KEEP. A vote that
has stood for several rounds is carried out. Rounds are counted instead of seconds, so that neither a wrong clock nor an
outage of the cluster can make a vote succeed. Workers of 0.3.0 apply their schedules when they start, and never vote.
"""

import contextlib
import logging
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import fields, replace
from datetime import timedelta
from typing import TYPE_CHECKING

from raftsched.client.calls.waiting import never_runs
from raftsched.client.errors import (
    EtagMismatch,
    InvalidField,
    JobFinished,
    JobNotFound,
    JobStateForbids,
    NodeTooOld,
    PermissionDenied,
    RaftschedError,
    UnknownName,
)
from raftsched.client.internal.client_rpc import ClientRpc
from raftsched.client.messages import convert
from raftsched.client.messages.filters import job_filter
from raftsched.client.tasks.earlier import labels
from raftsched.client.tasks.earlier.labels import Vote
from raftsched.client.tasks.names import NO_TASK_WARNING, package_of, with_task_name
from raftsched.client.types.ensured import Ensured, EnsureOutcome, ResourceKind
from raftsched.client.types.values import Job, JobSpec, JobState
from raftsched.v1 import audit_pb2, job_pb2

if TYPE_CHECKING:
    from raftsched.client.async_client import Client

logger = logging.getLogger("raftsched.client.tasks.schedules")

# A vote is carried out by a worker that has seen it in this many earlier rounds. A removal waits longer, so that a
# worker that has the schedule with another definition changes it first.
ROUNDS_TO_WIN = {Vote.CHANGE: 3, Vote.REMOVE: 4}
# Two versions may run side by side for days, and each vote is an audit record. The wait before the next vote therefore
# grows by one round for every `_LOSSES_PER_ROUND` lost votes, up to `_MAX_BACKOFF_ROUNDS`.
_LOSSES_PER_ROUND = 50
_MAX_BACKOFF_ROUNDS = 15
# A worker searches for the schedules of its application's earlier names once in this many rounds.
SEARCH_ROUNDS = 75

# The owner of the schedules of all workers without an `application`. A named application uses "tasks.NAME".
_OWNER = "tasks"
# A temporary owner for the schedules to prune; see `_remove`.
_RETIRING = "tasks-leaving"
_OWNER_FIELD = "application"
_SEARCH_PAGE_SIZE = 500
_NEVER = timedelta(days=3_650)
_RENAME_ADVICE = "if that is an earlier name of this application, cancel its job. See docs/tasks.md#schedules"


class Voter:
    """Registers the schedules of one application. It remembers what earlier rounds have seen.

    The arguments are those of `Registrar`.
    """

    def __init__(
        self, tasks: Mapping[str, JobSpec | None], application: str, *, is_unique: bool, packages: Collection[str] = ()
    ) -> None:
        self._tasks = tasks
        self._specs = {name: spec for name, spec in tasks.items() if spec is not None}
        self._application = application
        self._owner = f"{_OWNER}.{application}" if is_unique else _OWNER
        self._digests = labels.task_digests(tasks)
        self._packages = {*packages, *map(package_of, tasks)}
        # The number of rounds that have ended without an error.
        self.rounds = 0
        # For each schedule, the coordination labels that its job is expected to have. The dry run reports a job whose
        # labels differ, such as by a new vote, and only such a job is read.
        self._expected = {name: self._new_labels(name, None) for name in self._specs}
        # By job id: its vote's label, and the number of earlier consecutive rounds that have seen this label.
        self._votes: dict[int, tuple[str, int]] = {}
        # By job id: the number of KEEP votes that this worker has seen while it wanted to change or remove the job.
        self._lost = Counter[int]()
        # The ids of jobs that the last search has found to be obsolete, and that have not ended yet.
        self._obsolete: set[int] = set()
        # The ids of jobs that have ended or belong to other applications. They are not read until the next search.
        self._ignored: set[int] = set()
        # The other owners that this code's schedules had in the last round. Each may be this application, renamed.
        self._other_owners: set[str] = set()
        self._logged: set[str] = set()
        # The names of the schedules that were last seen with a newer version's definition.
        self.superseded: set[str] = set()

    async def register(self, client: "Client") -> list[Ensured]:
        """Makes every change at once, without a vote, and returns the effect on each schedule."""
        return await self._round(client, at_once=True)

    async def run_round(self, client: "Client") -> list[Ensured]:
        """Runs one round of a worker, and returns the effects on the schedules that it has applied or removed."""
        try:
            return await self._round(client, at_once=False)
        except RaftschedError:
            self.forget_votes()
            raise

    def forget_votes(self) -> None:
        """Counts each vote's rounds from zero again, after an error that may have kept other workers from objecting."""
        self._votes.clear()

    async def _round(self, client: "Client", *, at_once: bool) -> list[Ensured]:
        plans = await self._apply(client, self._expected, dry_run=True)
        listed = [plan for plan in plans if plan.outcome is not EnsureOutcome.PRUNED]
        votes_before, self._votes = self._votes, {}
        effects = await self._update_listed(client, listed, votes_before, at_once=at_once)
        owned = {plan.id for plan in plans if plan.outcome is EnsureOutcome.PRUNED and plan.kind is ResourceKind.JOB}
        other_owners = {one.before for plan in listed for one in plan.differences if one.field == _OWNER_FIELD}
        if self.rounds % SEARCH_ROUNDS == 0 or other_owners - self._other_owners:
            await self._search(client, other_owners, owned)
        self._other_owners = other_owners
        for job_id in sorted((owned - self._ignored) | self._obsolete):
            job = await _find(client, job_id)
            if job is None or never_runs(job) or not self._is_obsolete(job, self._owner if job_id in owned else ""):
                self._ignored.add(job_id)
                self._obsolete.discard(job_id)
            elif job.state is JobState.PAUSED:
                # Removing the job would lose its pause, and a later release may have the schedule again.
                self._log_once(logging.INFO, f"schedule {job.name}: not in this code, but kept while it is paused")
            elif at_once or await self._vote_for(client, job, Vote.REMOVE, votes_before):
                effects.append(await _remove(client, job))
        self.rounds += 1
        return effects

    async def _update_listed(
        self, client: "Client", plans: list[Ensured], votes_before: Mapping[int, tuple[str, int]], *, at_once: bool
    ) -> list[Ensured]:
        """Creates, changes or votes on the schedules that this code has."""
        chosen: dict[str, Mapping[str, str]] = {}
        for plan in plans:
            name, spec = plan.name, self._specs[plan.name]
            differing = {one.field for one in plan.differences} - {_OWNER_FIELD}
            if self.rounds and plan.id and not differing:
                continue
            job = await _find(client, plan.id) if plan.id else None
            if job is None or job.state is JobState.CANCELLED:
                # A running worker does not recreate a finite schedule unless it was cancelled. Its job may be missing
                # because the schedule has reached its end.
                is_finite = bool(spec.max_runs) or spec.end is not None
                if self.rounds and is_finite and not await _was_cancelled(client, name):
                    continue
                await self._restore_pause(client, spec)
            elif labels.PAUSE in job.labels:
                await client.pause(job.id, job.pause_note or job.labels[labels.PAUSE])
            elif not at_once and not await self._may_replace(client, job, differing, votes_before):
                continue
            chosen[name] = self._new_labels(name, job)
        self._expected |= chosen
        self.superseded -= chosen.keys()
        return await self._apply(client, chosen) if chosen else []

    async def _may_replace(
        self, client: "Client", job: Job, differing: set[str], votes_before: Mapping[int, tuple[str, int]]
    ) -> bool:
        """Whether a worker may now apply its definition to the job. If not, it votes."""
        own, stored = labels.definition(self._specs[job.name]), labels.definitions_of(job)
        self.superseded.discard(job.name)
        if not self.rounds and own not in stored[1:]:
            return True
        # If the job has this worker's definition digest but other settings, a person has updated it. No vote is cast
        # against that update, so it lasts until a worker starts.
        if stored[:1] != [own] and any(not field.startswith(f"labels.{labels.PREFIX}") for field in differing):
            if not never_runs(job):
                self.superseded.add(job.name)
            return await self._vote_for(client, job, Vote.CHANGE, votes_before)
        if labels.vote_of(job) in ROUNDS_TO_WIN:
            await self._vote(client, job, Vote.KEEP)
            # The vote may not have been stored, so the next round must read the job again.
            self._expected[job.name] = {}
        else:
            self._expected[job.name] = labels.own_labels(job)
        return False

    async def _vote_for(
        self, client: "Client", job: Job, vote: Vote, votes_before: Mapping[int, tuple[str, int]]
    ) -> bool:
        """Votes to change or remove the job if a vote is due, and returns whether the vote has won."""
        if not labels.has_room_for_vote(job):
            # No worker can object, so the worker that starts last decides.
            return not self.rounds
        label, current = job.labels.get(labels.VOTE, ""), labels.vote_of(job)
        before, rounds = votes_before.get(job.id, (None, 0))
        rounds = rounds + 1 if label == before else 0
        if current == Vote.CHANGE or current == vote:
            self._votes[job.id] = label, rounds
            return rounds >= ROUNDS_TO_WIN[vote]
        # A KEEP stands for at least a whole round, so that the rate of votes does not grow with the number of workers.
        self._lost[job.id] += current == Vote.KEEP and not rounds
        if current == Vote.KEEP and rounds <= min(self._lost[job.id] // _LOSSES_PER_ROUND, _MAX_BACKOFF_ROUNDS):
            self._votes[job.id] = label, rounds
        else:
            self._log_once(logging.INFO, f"schedule {job.name}: to {vote} once no running worker has it as it is")
            self._votes[job.id] = await self._vote(client, job, vote), 0
        return False

    async def _vote(self, client: "Client", job: Job, vote: Vote) -> str:
        """Writes a vote unless the job has changed since it was read, and returns the vote's label."""
        label = vote.label()
        try:
            # If another worker has voted or acted first, the next round sees the result.
            with contextlib.suppress(EtagMismatch, JobStateForbids, JobFinished, JobNotFound):
                await client.update(job.id, etag=job.etag, labels=job.labels | {labels.VOTE: label})
        except PermissionDenied as error:
            self._log_once(logging.WARNING, f"the schedule {job.name} stays as it is: {error}")
        return label

    async def _restore_pause(self, client: "Client", spec: JobSpec) -> None:
        """If the schedule's last job ended while it was paused, creates a paused job to take its place.

        Workers of 0.3.0 remove paused schedules too. A job cannot be created paused, so it first gets a schedule that
        does not fire, and a label by which any worker can finish the pause if this process crashes.
        """
        note = await _last_pause_note(client, spec.handler)
        if note is not None:
            flag = {labels.PAUSE: note[: labels.VALUE_MAX_LENGTH]}
            idle = JobSpec(spec.handler, name=spec.name, queue=spec.queue, every=_NEVER, labels=flag)
            (effect,) = await client.apply([idle], application=self._owner, take_over=True)
            await client.pause(effect.id, note)
            logger.warning("the schedule %s starts paused, because nobody has resumed it", spec.name)

    async def _search(self, client: "Client", other_owners: set[str], owned: set[int]) -> None:
        """Finds the obsolete schedules that the application has registered before it got or lost its name."""
        self._ignored.clear()
        found = {job.id: (job, "") for job in await _next_recurring(client) if job.id not in owned}
        for owner in sorted({_OWNER, *(one for one in other_owners if one.startswith(f"{_OWNER}."))} - {self._owner}):
            for plan in await client.apply([], application=owner, prune=True, dry_run=True):
                if (
                    plan.kind is ResourceKind.JOB
                    and plan.name not in self._specs
                    and (job := await _find(client, plan.id))
                ):
                    found[job.id] = job, owner
        for job, owner in found.values():
            if not self._is_found_obsolete(job, owner):
                continue
            if _OWNER in (self._owner, owner):
                self._obsolete.add(job.id)
            else:
                # Only warn, because two names that users have chosen may be two applications, whatever code they share.
                self._obsolete.discard(job.id)
                self._log_once(logging.WARNING, f"the schedule {job.name} is another application's: {_RENAME_ADVICE}")
        # Prune any job that a crashed process has moved to `_RETIRING` but not pruned; see `_remove`.
        await client.apply([], application=_RETIRING, prune=True)

    def _is_found_obsolete(self, job: Job, owner: str) -> bool:
        # Without an owner or labels, a job that has the name of a task may have been created by hand.
        is_schedule = owner or labels.DEFINITIONS in job.labels or job.name not in self._tasks
        return bool(is_schedule) and job.name == job.handler and not never_runs(job) and self._is_obsolete(job, owner)

    def _is_obsolete(self, job: Job, owner: str) -> bool:
        """Whether the job is a schedule of this application that this code lacks. Warns if that is uncertain.

        `owner` is the job's owner, or "" if that is not known.
        """
        if job.name in self._specs:
            return False
        if job.name in self._tasks or owner == self._owner != _OWNER:
            return True
        application = job.labels.get(labels.APPLICATION, "")
        in_package = any(f"{package_of(job.name)}.".startswith(f"{one}.") for one in self._packages)
        shares_task = labels.shares_task(job, self._digests, self._application)
        # Neither a shared task nor a shared package suffices alone: two applications may import the same library's
        # tasks, or live in the same package.
        if in_package and shares_task and (application or self._application):
            return True
        if in_package or (shares_task and application == self._application):
            self._log_once(logging.WARNING, NO_TASK_WARNING % job.name)
        return False

    async def _apply(
        self, client: "Client", schedules: Mapping[str, Mapping[str, str]], *, dry_run: bool = False
    ) -> list[Ensured]:
        """Applies the schedules with these names and labels. A dry run also lists the owner's other jobs."""
        specs = [
            replace(self._specs[name], labels={**(self._specs[name].labels or {}), **added})
            for name, added in schedules.items()
        ]
        try:
            return [*await client.apply(specs, application=self._owner, take_over=True, prune=dry_run, dry_run=dry_run)]
        except InvalidField as error:
            raise with_task_name(error, [*schedules]) from None

    def _new_labels(self, name: str, stored: Job | None) -> Mapping[str, str]:
        return labels.new_labels(self._specs[name], stored, self._application, self._digests)

    def _log_once(self, level: int, message: str) -> None:
        if message not in self._logged:
            self._logged.add(message)
            logger.log(level, "%s", message)


async def _remove(client: "Client", job: Job) -> Ensured:
    """Prunes the job, which lets its runs in progress finish.

    Pruning under the job's own owner would remove that owner's other schedules too, so the job moves to `_RETIRING`.
    """
    spec = JobSpec(**{one.name: getattr(job, one.name) for one in fields(JobSpec) if hasattr(job, one.name)})
    try:
        await client.apply([spec], application=_RETIRING, take_over=True)
    except PermissionDenied:
        # The grant no longer includes the job's queue. Cancelling is allowed on any queue.
        await client.cancel(job.id)
    await client.apply([], application=_RETIRING, prune=True)
    return Ensured(
        kind=ResourceKind.JOB, name=job.name, outcome=EnsureOutcome.PRUNED, id=job.id, differences=(), paused=False
    )


async def _find(client: "Client", job: int | str) -> Job | None:
    try:
        return await client.get(job, linearizable=True)
    except JobNotFound:
        return None


async def _was_cancelled(client: "Client", name: str) -> bool:
    job = await _find(client, name)
    return job is not None and job.state is JobState.CANCELLED


async def _next_recurring(client: "Client") -> list[Job]:
    """Returns the recurring jobs that run next. It reads one page only, because a listing scans all of the jobs."""
    request = job_pb2.ListJobsRequest(
        filter=job_filter({"recurring": True}, client.namespace),
        order=job_pb2.JOB_ORDER_NEXT_RUN,
        page_size=_SEARCH_PAGE_SIZE,
        read=ClientRpc(client).read_options(True),
    )
    try:
        page = await ClientRpc(client).call(lambda stubs: stubs.jobs.ListJobs, request)
    except (UnknownName, NodeTooOld):
        return []
    return [convert.job_value(job) for job in page.jobs]


async def _last_pause_note(client: "Client", name: str) -> str | None:
    """Returns the note if, by the audit trail, the last job of this name was paused and not resumed. Otherwise None."""
    request = audit_pb2.ListAuditRecordsRequest(filter=audit_pb2.AuditFilter(namespace=client.namespace, job_name=name))
    with contextlib.suppress(JobNotFound, UnknownName, NodeTooOld):
        async for page in ClientRpc(client).pages(lambda stubs: stubs.audit.ListAuditRecords, request, True):
            for record in page.records:
                verb = record.action.partition(".")[2]
                if verb.startswith("pause"):
                    return next((change.after for change in record.changes if change.field == "note"), "")
                if verb.startswith(("resume", "create", "delete")):
                    return None
    return None
