"""Decides which task schedules are live, from the versions that workers' sessions have declared.

A *version* is the tasks and schedules of one worker's code. It is *live* while a session has it, and for `GRACE_MS`
longer. Versions are ordered by when the cluster first saw them.

1. The newest live version that has a schedule defines its job.
2. A schedule that no live version has is made *dormant* by a running version of its application, unless it is paused.
   Its workers may only be down, and nothing tells that from a deleted task. It wakes when a worker has it again.
3. It is removed instead if there is evidence that it is not wanted (`_is_given_up`).

The decision depends only on the replicated state. api/apply/task_schedules.py carries it out within a call of the
worker concerned, and with that worker's rights. So nothing changes while no worker runs.
"""

# Sessions decide which task schedules are live. During a rollout, two versions of an application each want their own
# schedules, and neither knows which one will remain. So the cluster derives the live schedules from its workers'
# sessions. Changes happen within a worker's call, so that they have a caller for roles and the audit trail. The price
# is a poll every 4 s.

import re
from enum import Enum, auto
from functools import cached_property
from itertools import takewhile

from raftsched.internal.v1.command_pb2 import Declaration
from raftsched.internal.v1.task_versions_pb2 import TaskSchedule, TaskVersion
from raftsched.model.limits import DAY_MS
from raftsched.state.queries.cluster import list_workers
from raftsched.state.queries.jobs import JobRecord, get_job
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs import declared_keys, dormancy, job_table, retirement_flags, task_versions
from raftsched.store.jobs.declarations import get_declaration, owned_keys
from raftsched.store.jobs.names import current_job
from raftsched.store.meta import meta_keys
from raftsched.store.queues.handler_rows import HandlersRow
from raftsched.v1 import apply_pb2

# Long enough for a worker to restart, or to replace a lost session.
GRACE_MS = 15_000
# The application that owns the schedules of all workers without a chosen name. The others use "tasks.NAME".
UNNAMED = "tasks"
DORMANT_MAX_MS = 30 * DAY_MS
# The handlers of a Celery application's schedules, and of its beat process (celery/beat/names.py). A name that was too
# long or invalid is in lower case, may be cut, and ends with a digest.
_BEAT_ENTRY = "beat:"
_BEAT_PROCESS = re.compile(r"beat-lease:(?P<application>.*?)(?P<digest>-[0-9a-f]{8})?")


class Change(Enum):
    MAKE_DORMANT = auto()
    WAKE = auto()
    REMOVE = auto()


def application_of(version: TaskVersion) -> str:
    """Returns the application, in the sense of an Apply request, that owns the version's jobs."""
    return f"{UNNAMED}.{version.application}" if version.application and not version.application_is_derived else UNNAMED


def is_registered(view: View, namespace: str, schedule: TaskSchedule) -> bool:
    """Whether a worker or a deployment script has registered the schedule, and its job is neither ended nor dormant."""
    declared = get_declaration(view, declared_keys.declaration(apply_pb2.RESOURCE_KIND_JOB, namespace, schedule.name))
    if declared is None or not f"{declared.owner}.".startswith(f"{namespace}/{UNNAMED}."):
        return False
    if dormancy.is_dormant(view, declared.id):
        return False
    job_row = job_table.get(view, keys.pack_id(declared.id))
    exists = job_row is not None and job_row[rows.JOB_STATE] != rows.JOB_CANCELLED
    # Rows that earlier releases wrote may have no definition.
    return declared.task_definition in (b"", schedule.definition) and (exists or schedule.is_finite)


def _without_module(task: str) -> tuple[str, str]:
    """Returns a task's package and function: ("shop", "bill") for both "shop.tasks.bill" and "shop.bill"."""
    module, _, function = task.rpartition(".")
    return module.rpartition(".")[0] or module, function


def _is_beat_of(entry: str, handler: str) -> bool:
    """Whether the handler is that of the beat process of the entry's application."""
    if (beat := _BEAT_PROCESS.fullmatch(handler)) is None:
        return False
    return entry.lower().startswith(f"{_BEAT_ENTRY}{beat['application'].lower()}{'' if beat['digest'] else ':'}")


class Decision:
    """What the workers of the version `digest` are to change, in one view of the state.

    With `at_once`, no other version counts as live. That is for deployment scripts.
    """

    def __init__(self, view: View, namespace: str, digest: bytes, *, at_once: bool = False) -> None:
        self._view, self._namespace, self._digest, self._at_once = view, namespace, digest, at_once
        known = task_versions.of_namespace(view, namespace)
        self.revision = known.revision
        self._versions = {use.digest: task_versions.get_version(view, namespace, use.digest) for use in known.uses}
        self.version = self._versions.get(digest, TaskVersion())
        self._tasks = set(self.version.tasks)
        self._owner, self._unnamed = f"{namespace}/{application_of(self.version)}", f"{namespace}/{UNNAMED}"
        self._now_ms = now_ms = view.state().now_ms

        def is_recent(time_ms: int) -> bool:
            # After a rewind of the clock, the time may be far in the future.
            return abs(now_ms - time_ms) < GRACE_MS

        # After an outage, workers return one by one. Until this version and the leader have both run for the grace
        # period, the absence of another version therefore means nothing.
        leader_ms = int.from_bytes(view.get(view.tables.meta, meta_keys.META_LEADER_STARTED) or b"")
        has_run = any(use.digest == digest and use.sessions and not is_recent(use.since_ms) for use in known.uses)
        self._may_remove = at_once or (has_run and not is_recent(leader_ms))
        live = [use.digest for use in known.uses if use.sessions or is_recent(use.since_ms) or not self._may_remove]
        # The newest live version that has each schedule.
        self._newest = {one.name: digest for one in self.version.schedules}
        if not at_once:
            self._newest = {one.name: each for each in live for one in self._versions[each].schedules}

    def applies(self, schedule: TaskSchedule, *, is_starting: bool = False) -> bool:
        """Whether this version's definition of the schedule is to be applied now."""
        if self._at_once:
            return True
        declared = get_declaration(self._view, self._key(schedule.name)) or Declaration()
        state = self._state(declared)
        has_ended = state == rows.JOB_COMPLETED and declared.task_definition in (b"", schedule.definition)
        is_deleted = state is None and not self._was_removed(schedule.name)
        if schedule.is_finite and not is_starting and (has_ended or is_deleted):
            # The schedule has reached its end, and its job may have been deleted.
            return False
        is_same = declared.task_definition == schedule.definition
        if state in (None, rows.JOB_CANCELLED) or (is_same and is_starting):
            return True
        return self._newest.get(schedule.name) == self._digest and not (is_same and declared.owner == self._owner)

    @cached_property
    def changes(self) -> dict[str, Change]:
        """What to change now apart from definitions, by the schedule's name."""
        own = filter(None, (get_declaration(self._view, self._key(one.name)) for one in self.version.schedules))
        changes = {one.name: Change.WAKE for one in own if dormancy.is_dormant(self._view, one.id)}
        for declared, job in self._absent:
            if self._is_own(declared) and (change := self._change_of_absent(declared, job)):
                changes[declared.name] = change
        return changes

    def _change_of_absent(self, declared: Declaration, job: JobRecord) -> Change | None:
        if self._may_be_undeclared(declared, job):
            # If this version has the task too, that worker may be one of its own, which has yet to declare.
            return Change.WAKE if job.paused_ms and declared.name not in self._tasks else None
        if self._is_given_up(declared.name, job):
            return Change.REMOVE
        return None if job.paused_ms else Change.MAKE_DORMANT

    def _is_given_up(self, name: str, job: JobRecord) -> bool:
        """Whether more than the absence of its workers shows that a schedule is not wanted."""
        if self._at_once:
            return True
        if 0 < job.paused_ms <= self._now_ms - DORMANT_MAX_MS:
            return True
        if name.startswith(_BEAT_ENTRY):
            # A running `celery beat` takes over the entries that have no job.
            return any(_is_beat_of(name, handler) for handler in self._undeclared[0])
        # The task is still there, in code that is newer than any with its schedule.
        return name in self._tasks and name not in self._of_newer_versions

    @cached_property
    def _of_newer_versions(self) -> set[str]:
        newer = takewhile(self._digest.__ne__, reversed(self._versions))
        return {one.name for digest in newer for one in self._versions[digest].schedules}

    @property
    def orphans(self) -> list[str]:
        """The names of the absent schedules that stay: this application's dormant ones, and those that look like its
        own, but may be another's.
        """

        def stays(one: Declaration) -> bool:
            if self._is_own(one):
                return self.changes.get(one.name) is not Change.REMOVE
            return self._in_packages(one.name) or (one.owner == self._owner and one.name in self._related)

        return [one.name for one, job in self._absent if stays(one) and not self._may_be_undeclared(one, job)]

    @cached_property
    def _absent(self) -> list[tuple[Declaration, JobRecord]]:
        """The schedules that no live version has, among those that could be this application's.

        Each job is either waiting or dormant.
        """
        if not self._may_remove:
            return []
        candidates = {key for owner in (self._owner, self._unnamed) for key in owned_keys(self._view, owner)}
        candidates.update(map(self._key, self._related.keys() - self._newest.keys()))
        found = filter(None, (get_declaration(self._view, key) for key in candidates))
        return sorted(((one, job) for one in found if (job := self._absent_job(one))), key=lambda pair: pair[0].name)

    def _absent_job(self, declared: Declaration) -> JobRecord | None:
        if declared.name in self._newest or declared.kind != apply_pb2.RESOURCE_KIND_JOB:
            return None
        is_schedule = f"{declared.owner}.".startswith(f"{self._unnamed}.")
        job = get_job(self._view, declared.id) if is_schedule else None
        is_waiting = job is not None and job.row.state in (rows.JOB_WAITING, rows.JOB_AWAITING_TICKS)
        return job if is_waiting or dormancy.is_dormant(self._view, declared.id) else None

    def _may_be_undeclared(self, declared: Declaration, job: JobRecord) -> bool:
        """Whether a worker that has declared nothing may have the schedule.

        A worker that accepts any handler counts only for a job that an earlier release has written. Otherwise a
        general-purpose worker would keep every schedule of its queues.
        """
        if self._at_once:
            return False
        handlers, queues = self._undeclared
        return job.profile.handler in handlers or (not declared.task_definition and job.profile.queue in queues)

    @cached_property
    def _undeclared(self) -> tuple[set[str], set[str]]:
        """The handlers of the workers that have declared nothing, and the queues of those that accept any handler."""
        view, handlers, queues = self._view, set[str](), set[str]()
        for worker in list_workers(view):
            session = worker.session
            if not task_versions.of_session(view, session) and task_versions.may_declare(
                view, session, self._namespace
            ):
                row = view.get(view.tables.session_handlers, keys.pack_id(session))
                if row is None or (named := HandlersRow.unpack(row).handlers).all_but:
                    queues.update(worker.row.queues)
                else:
                    handlers |= named.names
        return handlers, queues

    def _is_own(self, declared: Declaration) -> bool:
        """Whether the schedule is this application's. Unless both have a chosen name, the tasks must show that."""
        if self._unnamed not in (self._owner, declared.owner):
            return declared.owner == self._owner
        # Neither a common task nor a common package suffices alone: two applications may import the same library's
        # tasks, or live in the same package.
        name = declared.name
        return name in self._tasks or (self._related.get(name, False) and self._in_packages(name))

    @cached_property
    def _related(self) -> dict[str, bool]:
        """The schedules of the known versions that have a task in common with this one, and whether that shows them to
        be this application's.

        It does only if either version has a name. If the task has moved to another module, the names must be the same,
        because two applications in one package often both have a function such as `clean_up`.
        """
        related, functions = dict[str, bool](), {*map(_without_module, self._tasks)}
        for other in self._versions.values():
            names, shares_task = {other.application, self.version.application}, not self._tasks.isdisjoint(other.tasks)
            if shares_task or not functions.isdisjoint(map(_without_module, other.tasks)):
                is_own = any(names) and (shares_task or len(names) == 1)
                related |= {one.name: is_own or related.get(one.name, False) for one in other.schedules}
        return related

    def _in_packages(self, name: str) -> bool:
        return any(name.startswith(f"{one}.") if one else "." not in name for one in self.version.packages)

    def _key(self, name: str) -> bytes:
        return declared_keys.declaration(apply_pb2.RESOURCE_KIND_JOB, self._namespace, name)

    def _was_removed(self, name: str) -> bool:
        """Whether the name's last job was pruned, which also deletes its declaration."""
        packed_job = current_job(self._view, self._namespace, name)
        return packed_job is not None and retirement_flags.is_retired(self._view, packed_job)

    def _state(self, declared: Declaration) -> int | None:
        job_row = job_table.get(self._view, keys.pack_id(declared.id))
        return None if job_row is None else job_row[rows.JOB_STATE]
