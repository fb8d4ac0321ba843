"""Decides what each send of a command does, by the table in __init__.py. Writes nothing."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import islice

from raftsched.model import levels
from raftsched.model.errors import JobKeyTaken, PermissionDenied
from raftsched.state.context import ApplyContext
from raftsched.state.rules.creation.checks import Profiles
from raftsched.state.rules.creation.columns import JobColumns
from raftsched.state.rules.job_keys import holders, places
from raftsched.state.rules.occurrences import start_deadline
from raftsched.store import id_columns, keys, rows
from raftsched.store.executions import journals
from raftsched.store.executions.families import Family
from raftsched.store.jobs import job_table, key_rows, profile_rows
from raftsched.store.jobs.declarations import with_prefix
from raftsched.v1.job_pb2 import IF_RUNNING_REPLACE, IF_RUNNING_SKIP

# The fewest sends that take the fast path for unused keys. Both paths make the same writes.
UNCONTESTED_FROM = 100
# The most rows of dependencies that one command reads to check a caller's queues.
MAX_CHECKED_EDGES = 10_000


@dataclass(frozen=True, slots=True)
class Policy:
    """A decoded internal.v1.KeyPolicy. `replaces` means if_waiting=replace."""

    replaces: bool
    if_running: int
    max_delay_ms: int | None
    queues: frozenset[str]


# A key's digest and text, which are empty for a job without a key, and the send's policy.
Send = tuple[bytes, str, Policy]


@dataclass(slots=True)
class Occupant:
    """A job in a place of its key, as the sends so far have left it. It is stored already, or about to be created."""

    job: int
    digest: bytes
    text: str
    created_ms: int
    sent_ms: int
    sends: int = 0
    # The position of the send whose values the job gets, and the resulting time. -1 if it keeps its stored values.
    send: int = -1
    due_ms: int = 0
    # The queues of the job and of its execution. They differ after some updates.
    queues: tuple[str, ...] = ()
    is_past_deadline: bool = False
    has_begun: bool = False
    is_replay: bool = False
    # It waits as a replay that has its dead letter's journal or progress.
    continues: bool = False
    # The rows from before the command; empty if there was none.
    job_row: bytes = b""
    execution_row: bytes = b""

    def require_queues(self, allowed: frozenset[str]) -> None:
        _require_queues(allowed, self.queues)


def _require_queues(allowed: frozenset[str], queues: Iterable[str]) -> None:
    if allowed and not allowed.issuperset(queues):
        raise PermissionDenied("The key has a job in a queue that the caller may not use.", field="key")


def families_to_cancel(
    context: ApplyContext, digest: bytes, occupants: Sequence[Occupant], allowed: frozenset[str]
) -> list[Family]:
    """Returns the families that hold the key although its job has ended. Raises PermissionDenied."""
    if found := holders.cancellable(context, digest, [one.job for one in occupants]):
        for _, job_row in job_table.get_many(context.writer, sorted({keys.pack_id(family.job) for family in found})):
            _require_queues(allowed, [context.catalog.profile(job_row[rows.JOB_PROFILE]).source.queue])
    return found


def tenant_of(context: ApplyContext, job_row: bytes) -> bytes:
    return _tenant_in(context.catalog.profile(job_row[rows.JOB_PROFILE]).serialized)


def _tenant_in(serialized_profile: bytes) -> bytes:
    return profile_rows.split(serialized_profile)[1]


def occupants_of(context: ApplyContext, digests: Iterable[bytes]) -> dict[bytes, list[Occupant]]:
    """Returns the jobs of those keys that have any, in running order."""
    writer = context.writer
    stored = writer.get_many(context.tables.job_keys, digests)
    packed_jobs = id_columns.split_ids(b"".join([jobs for _, jobs in stored]))
    job_rows = job_table.get_all(writer, packed_jobs)
    fired = sorted({job_row[rows.JOB_LAST_EXECUTION] for job_row in job_rows} - {keys.NO_EXECUTION})
    executions = dict(context.executions.get_many(fired)) if fired else {}
    found: dict[bytes, list[Occupant]] = {}
    for packed_job, job_row in zip(packed_jobs, job_rows, strict=True):
        one = _stored(context, packed_job, job_row, executions.get(job_row[rows.JOB_LAST_EXECUTION], b""))
        found.setdefault(one.digest, []).append(one)
    return found


def _stored(context: ApplyContext, packed_job: bytes, job_row: bytes, execution_row: bytes) -> Occupant:
    key, profile = key_rows.of_job(context.writer, packed_job), context.catalog.profile(job_row[rows.JOB_PROFILE])
    # A clock rewind does not repair a job that is ready, so its create time may lie in the future.
    created_ms = min(context.now_ms, rows.number_at(job_row, rows.JOB_CREATED_MS))
    one = Occupant(keys.unpack_id(packed_job), key.digest, key.text, created_ms, key.sent_ms, key.sends)
    one.job_row, one.execution_row, one.queues = job_row, execution_row, (profile.source.queue,)
    if execution_row:
        one.queues += (context.catalog.profile(execution_row[rows.EXECUTION_PROFILE]).source.queue,)
        one.is_past_deadline = start_deadline.has_expired(context, execution_row)
        one.has_begun, one.is_replay = places.has_begun(execution_row), rows.cause_of(execution_row) != 0
        if one.is_replay and not one.has_begun:
            replay = job_row[rows.JOB_LAST_EXECUTION]
            has_progress = context.writer.get(context.tables.progress, replay) is not None
            journal = journals.of_execution(context.writer, keys.unpack_id(replay))
            starts_afresh = journal is None or (journal.earlier and journal.id == journal.execution)
            one.continues = has_progress or not starts_afresh
    else:
        time_ms = rows.number_at(job_row, rows.JOB_SCHEDULED_FOR)
        one.is_past_deadline = start_deadline.has_passed(context, profile, time_ms, 0)
    return one


def require_downstream_queues(context: ApplyContext, replaced: dict[tuple[frozenset[str], str], set[bytes]]) -> None:
    """Refuses to replace jobs that would start a job of their namespace outside the caller's queues, as an update does.

    `replaced` has the jobs by the caller's queues and their namespace.
    """
    writer, left = context.writer, MAX_CHECKED_EDGES
    for (allowed, namespace), packed_jobs in replaced.items():
        seen, newest = {keys.NO_JOB}, sorted(packed_jobs)
        while newest:
            edges = (edge for packed_job in newest for edge, _ in with_prefix(writer, context.tables.edges, packed_job))
            found = [edge[keys.ID_BYTES :] for edge in islice(edges, left + 1)]
            if (left := left - len(found)) < 0:
                raise PermissionDenied("The key's job has too many dependent jobs to check their queues.", field="key")
            seen.update(newest := sorted(set(found) - seen))
            for _, job_row in job_table.get_many(writer, newest):
                source = context.catalog.profile(job_row[rows.JOB_PROFILE]).source
                if source.namespace == namespace and source.queue not in allowed:
                    message = f"A job in the queue {source.queue}, which the caller may not use, depends on this one."
                    raise PermissionDenied(message, field="key")


class Decision:
    """The combined outcome of a command's sends. Raises PermissionDenied or JobKeyTaken.

    `serialized` has the command's profiles with their tenants, which `profiles` lack.
    """

    def __init__(
        self,
        context: ApplyContext,
        jobs: JobColumns,
        profiles: Profiles,
        serialized: Sequence[bytes],
        sends: Sequence[Send],
    ) -> None:
        digests = sorted({digest for digest, _, _ in sends} - {b""})
        # The jobs that each key has afterwards. No list is empty.
        self.places = occupants_of(context, digests)
        # For each send: the job that does its work, and whether it was merged.
        self.job_ids: list[int] = []
        self.merged: list[bool] = []
        # The jobs to create, in order of id, including those without keys.
        self.new: list[Occupant] = []
        # The stored jobs into which sends were merged, by id.
        self.absorbing: dict[int, Occupant] = {}
        # The jobs to skip or to cancel. They may also be new or absorbing.
        self.ended: list[Occupant] = []
        # The families to cancel, by the digest of the key that they hold.
        self.replaced_families: dict[bytes, list[Family]] = {}
        for digest, _, policy in sends if context.writer.has_rows(context.tables.key_holders) else ():
            if digest and policy.if_running == IF_RUNNING_REPLACE and digest not in self.replaced_families:
                occupants = self.places.get(digest, [])
                self.replaced_families[digest] = families_to_cancel(context, digest, occupants, policy.queues)
        if context.level >= levels.KEYS_OF_TENANTS and (
            self.places or self.replaced_families or len(digests) < len(sends)
        ):
            self._check_tenants(context, [*map(_tenant_in, serialized)], jobs.profiles, sends)
        # All sends, if each has a different key that no job has. Each then makes a job, without an Occupant.
        self.uncontested = sends if not self.places and len(digests) == len(sends) >= UNCONTESTED_FROM else ()
        if self.uncontested:
            self.merged = [False] * len(sends)
            return

        now_ms, first = context.now_ms, context.state.jobs + 1
        settings = [((profile.queue,), profile.start_deadline_ms) for profile in profiles]
        restricted: dict[tuple[frozenset[str], str], set[bytes]] = {}
        for number, (digest, text, policy) in enumerate(sends):
            occupants = self.places.setdefault(digest, []) if digest else []
            one = self._absorber(occupants, policy) if occupants else None
            self.merged.append(one is not None)
            if one is None:
                occupants.append(one := Occupant(first + len(self.new), digest, text, now_ms, now_ms))
                self.new.append(one)
            elif one.job_row:
                self.absorbing[one.job] = one
            if not one.sends or (policy.replaces and not one.has_begun):
                if policy.queues and one.job_row:
                    scope = policy.queues, profiles[jobs.profiles[number]].namespace
                    restricted.setdefault(scope, set()).add(keys.pack_id(one.job))
                one.send, one.sent_ms, one.due_ms = number, now_ms, jobs.due_ms[number]
                if digest and policy.max_delay_ms is not None:
                    one.due_ms = min(one.due_ms, one.created_ms + policy.max_delay_ms)
                one.queues, deadline_ms = settings[jobs.profiles[number]]
                one.is_past_deadline = 0 < deadline_ms <= now_ms - one.due_ms
            one.sends += 1
            self.job_ids.append(one.job)
        require_downstream_queues(context, restricted)

    def _check_tenants(
        self, context: ApplyContext, tenants: Sequence[bytes], profiles: Iterable[int], sends: Sequence[Send]
    ) -> None:
        """Refuses sends that would meet another tenant's job, or cancel its descendants. `tenants` is by profile."""
        owners = {
            digest: {tenant_of(context, one.job_row) for one in occupants if not one.is_past_deadline}
            for digest, occupants in self.places.items()
        }
        for digest, holding in self.replaced_families.items():
            found = job_table.get_many(context.writer, sorted({keys.pack_id(family.job) for family in holding}))
            owners.setdefault(digest, set()).update(tenant_of(context, job_row) for _, job_row in found)
        for number, (profile, (digest, _, _)) in enumerate(zip(profiles, sends, strict=True)):
            if digest:
                (of_key := owners.setdefault(digest, set())).add(tenants[profile])
                if len(of_key) > 1:
                    raise JobKeyTaken(field=f"jobs[{number}].key")

    def _absorber(self, occupants: list[Occupant], policy: Policy) -> Occupant | None:
        """Removes the jobs that a send ends from `occupants`, and returns the job into which it is merged, if any."""
        for one in occupants[:]:
            cancels = policy.if_running == IF_RUNNING_REPLACE if one.has_begun else one.is_replay and policy.replaces
            if one.continues and policy.if_running != IF_RUNNING_SKIP:
                # Behind another job, the replay has the only place in which the send could wait.
                cancels |= policy.if_running == IF_RUNNING_REPLACE or one is not occupants[0]
            if cancels:
                one.require_queues(policy.queues)
            if cancels or one.is_past_deadline:
                occupants.remove(one)
                self.ended.append(one)
        if not occupants:
            return None
        last = occupants[-1]
        if (last.has_begun or last.continues) and (
            policy.if_running != IF_RUNNING_SKIP or last.execution_row[rows.EXECUTION_CAUSE] & rows.CANCEL_REQUESTED
        ):
            return None
        last.require_queues(policy.queues)
        return last
