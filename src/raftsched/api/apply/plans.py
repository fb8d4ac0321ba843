"""The plan for one resource of an Apply request (`Plan`), and the inputs that all its plans share (`PlanContext`).

A resource is a named job, workflow, calendar or limit. Its plan has the result that the caller sees, and the `Ensure`
command that brings that result about. The command also stores the resource's *declaration*: the record that maps its
name to its jobs, and names its owner. The owner is an *application*, a name that the request gives to its set of
resources. Pruning removes the resources that the application owns but no longer lists.
"""

from dataclasses import dataclass, field

from raftsched.api.apply.differences import difference
from raftsched.api.audit.actions import ensured_record
from raftsched.common.schedule_owners import application_of
from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import OwnedByOther
from raftsched.state.queries.jobs import get_job
from raftsched.state.rules.executions.unfinished import is_unstarted
from raftsched.store import id_columns, keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs import declared_keys, retirement_flags, schedule_records
from raftsched.store.jobs.declarations import get_declaration, guard
from raftsched.v1 import apply_pb2

_DIFFERENCES_MAX = 100


@dataclass(frozen=True, slots=True)
class Upstream:
    """The job that a name will refer to after this request. `id` is 0 if the request has yet to create the job."""

    id: int
    recurs: bool = False
    # Set only for a one-off that retention has removed: the job's final state, from `Declaration.ended`.
    ended: int | None = None
    # Set only for a job that the request has yet to create: its dependency rule.
    rule: int = 0


@dataclass(slots=True)
class PlanContext:
    """The inputs for planning one request: a read transaction, the time, the request's options, and the plans so far.

    `owner` is "namespace/application", or empty if the request names no application. `take_over` allows the request to
    claim another application's resources.
    """

    view: View
    now_ms: int
    owner: str = ""
    take_over: bool = False
    request_id: str = ""
    # Whether another copy of the request has been completed, so that this one must change nothing.
    is_answered: bool = False
    # The level whose default retry policy a stored job is compared with, in place of the cluster's.
    compared_level: int | None = None
    # The stored row that each changed calendar will have after the request, by name. None means that the calendar is
    # pruned.
    calendars: dict[str, bytes | None] = field(default_factory=dict)
    # A cache of the first ticks of each schedule, by serialized schedule, so that jobs with the same schedule share the
    # work.
    schedules: dict[bytes, command_pb2.NewSchedule] = field(default_factory=dict)
    # The names of the request's standalone jobs, as opposed to workflow steps.
    listed: set[str] = field(default_factory=set)
    # The names that the plans so far resolve to a new job, or to a one-off that retention has removed.
    planned: dict[str, Upstream] = field(default_factory=dict)
    # The ids of the jobs that the request prunes, and (below) of those that the plans so far replace.
    pruned: set[int] = field(default_factory=set)
    replaced: set[int] = field(default_factory=set)

    @classmethod
    def of(cls, request: apply_pb2.ApplyRequest, view: View, now_ms: int) -> "PlanContext":
        owner = f"{request.namespace}/{request.application}" if request.application else ""
        return cls(view, now_ms, owner, request.take_over, request.request_id)

    def find_calendar(self, namespace: str, name: str) -> bytes | None:
        if name in self.calendars:
            return self.calendars[name]
        return self.view.get(self.view.tables.calendars, keys.calendar(namespace, name))

    def affected_downstreams(self, namespace: str, jobs: range, *, prunes: bool) -> list[int]:
        """Returns the downstream jobs outside this request that lose an upstream when `jobs` are retired.

        Each of those downstream jobs will treat the lost upstream as skipped.
        """
        cursor, downstreams = self.view.cursor(self.view.tables.edges), set()
        for key in cursor.iternext(values=False) if jobs and cursor.set_range(keys.pack_id(jobs.start)) else ():
            upstream, downstream = id_columns.unpack_ids(key)
            if upstream not in jobs:
                break
            is_outside = downstream and downstream not in jobs and downstream not in self.pruned
            if is_outside and self._is_left_waiting(namespace, downstream) and self._loses_run(upstream, prunes=prunes):
                downstreams.add(downstream)
        return sorted(downstreams)

    def _is_left_waiting(self, namespace: str, downstream: int) -> bool:
        """Whether a downstream job still waits for upstreams, and is neither listed in this request nor retired."""
        job = get_job(self.view, downstream)
        if job is None or job.row.state not in (rows.JOB_BLOCKED, rows.JOB_BLOCKED_PAUSED):
            return False
        is_listed = job.profile.namespace == namespace and job.row.name in self.listed
        return not is_listed and not retirement_flags.is_retired(self.view, keys.pack_id(downstream))

    def _loses_run(self, upstream: int, *, prunes: bool) -> bool:
        """Whether retiring the upstream deprives its downstream jobs of a run.

        A one-off that has fired still runs, unless it is pruned before any worker has started it.
        """
        job = get_job(self.view, upstream)
        if job is None or job.row.state != rows.JOB_FIRED:
            return job is not None and job.row.state != rows.JOB_CANCELLED
        return prunes and job.last_execution_row is not None and is_unstarted(job.last_execution_row)


class Plan:
    """The plan for one resource.

    `result` is what the caller is shown. `command` brings that result about, and is submitted only if `writes` is set.
    `change` is the Ensure operation inside the command, and `declared` is the declaration inside `change`.
    """

    def __init__(self, ctx: PlanContext, kind: apply_pb2.ResourceKind, namespace: str, name: str) -> None:
        self.result = apply_pb2.Ensured(kind=kind, name=name, outcome=apply_pb2.ENSURE_OUTCOME_UNCHANGED)
        stored = get_declaration(ctx.view, declared_keys.declaration(kind, namespace, name))
        declared = stored or command_pb2.Declaration(kind=kind, namespace=namespace, name=name)
        self.command = command_pb2.Command(ensure=command_pb2.Ensure(declaration=declared))
        self.change = self.command.ensure
        self.declared = self.change.declaration
        self.writes = False
        # Whether the change needs the ids of upstream jobs that this request has yet to create. If so, it is planned
        # again once they exist.
        self.is_draft = False

    def adopt(self, first: int, count: int) -> None:
        """Points the declaration at the `count` jobs from id `first`, which have the name now.

        If the declaration referred to other jobs, the rest of its content is cleared.
        """
        if first != self.declared.id:
            old = self.declared
            old.CopyFrom(
                command_pb2.Declaration(kind=old.kind, namespace=old.namespace, name=old.name, id=first, count=count)
            )
        self.result.id = first

    def times_before(self, position: int) -> command_pb2.AskedTimes | None:
        """Returns the run, start and end times as the previous request gave them, or None if they are not known.

        `position` is the job's index among the steps of a workflow, or 0 for a standalone job.
        """
        return self.declared.times[position] if position < len(self.declared.times) else None

    def keep_times(self, times: list[command_pb2.AskedTimes]) -> None:
        """Stores the requested times in the declaration, for the next request to compare with.

        `times` has one entry for each job. The entry is empty if the job gives no run time, start or delay, as with
        most cron jobs. If the entries differ from the stored ones, this sets `writes`. The exception is that all old
        and new entries are empty: they then differ only in number, which is not worth a command.
        """
        if times != list(self.declared.times):
            self.writes |= any(one.ByteSize() for one in (*times, *self.declared.times))
            del self.declared.times[:]
            self.declared.times.extend(times)

    def create(self, command: command_pb2.Command, outcome: apply_pb2.EnsureOutcome) -> None:
        """Makes the plan create the jobs of `command` under this resource's name."""
        self.change.create.CopyFrom(command.create_jobs)
        self.change.create.key = ""
        self.result.outcome, self.result.id = outcome, 0

    def set_dormant(self, is_dormant: bool) -> None:
        """Makes the plan pause or resume a task's schedule; see store/jobs/dormancy.py."""
        self.change.is_dormant, self.result.paused, self.result.id = is_dormant, is_dormant, self.declared.id
        before, after = ("scheduled", "dormant") if is_dormant else ("dormant", "scheduled")
        self.result.differences.append(difference("state", before, after))

    def finish(self, ctx: PlanContext) -> "Plan":
        """Sets the plan's owner and warnings, and adds a precondition and an audit record to its command.

        The precondition (the field `guard`) makes the state machine reject the command if the resource has changed
        since it was planned. Raises OwnedByOther if another application owns the resource and `take_over` is not set.
        """
        declared, result = self.declared, self.result
        if ctx.owner and ctx.owner != declared.owner:
            owner = declared.owner or _owner_of_schedule(ctx.view, declared)
            namespace, _, application = owner.partition("/")
            if owner not in ("", ctx.owner) and not ctx.take_over:
                message = f"{declared.name!r} belongs to the application {application!r} of namespace {namespace!r}"
                raise OwnedByOther(message, field="name", application=application, namespace=namespace)
            if result.outcome != apply_pb2.ENSURE_OUTCOME_CREATED:
                result.differences.append(difference("application", application, ctx.owner.partition("/")[2]))
            declared.owner, declared.remembered = ctx.owner, 0
        if result.differences and result.outcome == apply_pb2.ENSURE_OUTCOME_UNCHANGED:
            result.outcome = apply_pb2.ENSURE_OUTCOME_UPDATED
        if left := ctx.affected_downstreams(declared.namespace, self.retiring_jobs, prunes=self.change.prunes):
            # The field name "followers" is released, and is stored in audit records. It means downstream jobs.
            result.differences.insert(0, difference("followers", ", ".join(map(str, left)), "lose this upstream"))
        del result.differences[_DIFFERENCES_MAX:]
        self.writes |= bool(result.differences or self.change.WhichOneof("op") or self.change.prunes)
        if self.writes:
            self.change.guard = guard(ctx.view, declared)
            self.command.audit.CopyFrom(ensured_record(result, self.change, ctx.view))
        return self

    @property
    def unscheduled_jobs(self) -> list[int]:
        """The ids of the jobs that stop using their current schedule: those that are retired or get a new schedule."""
        return [*self.retiring_jobs, *(one.job for one in self.change.updates if one.changes_schedule)]

    @property
    def retiring_jobs(self) -> range:
        """The ids of the jobs that this change replaces or prunes."""
        ends = self.change.prunes or self.change.HasField("create")
        return range(self.declared.id, self.declared.id + (self.declared.count if ends else 0))

    def drop(self) -> None:
        """Discards the planned change, and reports the resource as unchanged."""
        self.result.outcome, self.result.id, self.writes = apply_pb2.ENSURE_OUTCOME_UNCHANGED, self.declared.id, False
        self.result.ClearField("differences")


def _owner_of_schedule(view: View, declared: command_pb2.Declaration) -> str:
    """Returns an owner of its own for a job that is a named schedule. That keeps deployments off it."""
    is_schedule = declared.kind == apply_pb2.RESOURCE_KIND_JOB and schedule_records.get(view, keys.pack_id(declared.id))
    return f"{declared.namespace}/{application_of(declared.name)}" if is_schedule else ""
