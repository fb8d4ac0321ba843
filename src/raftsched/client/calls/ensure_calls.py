"""Client methods that create or update resources by name: `apply` and the `ensure_` family."""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from raftsched.client.calls.part import ClientPart
from raftsched.client.errors import InvalidField, RaftschedError
from raftsched.client.messages import convert
from raftsched.client.messages.convert_schedules import calendar_message
from raftsched.client.messages.decoding import from_message
from raftsched.client.messages.fields import build, require, within
from raftsched.client.transport import request_ids
from raftsched.client.types.ensured import Ensured, EnsureOutcome, LimitSpec, ResourceKind, WorkflowSpec
from raftsched.client.types.schedules import Calendar
from raftsched.client.types.values import Job, JobSpec
from raftsched.v1 import apply_pb2, limit_pb2

# An `apply` with more resources than this is first validated as a whole, and then applied in chunks of this size.
SLICE = 500
# The resource lists of an ApplyRequest, in the order in which their results are returned.
_LISTS = ("calendars", "limits", "jobs", "workflows")
# A call's timeout is extended by this much for each job in it.
_JOB_S = 0.01


class EnsureCalls(ClientPart):
    """The declarative methods of Client."""

    async def ensure_job(self, spec: JobSpec, *, dry_run: bool = False, request_id: str | None = None) -> Ensured:
        """Makes the job with the spec's name match the spec: creates it, updates what differs, or does nothing.

        Every replica of an application may call this at each start. Settings that the spec omits are reset to their
        defaults. A paused job stays paused, and a cancelled job is created again. A one-off job that has already fired
        runs again only if `run_at` changes to a future time. `dry_run` reports the effect and changes nothing.
        """
        require(spec, JobSpec, "spec")
        with within("job"):
            job = convert.job_message(spec, self.namespace)
        request = build(
            apply_pb2.EnsureJobRequest,
            job=job,
            dry_run=dry_run,
            request_id=self._request_id(request_id),
        )
        response = await self._mutate(lambda stubs: stubs.apply.EnsureJob, request)
        return _value(response.result, convert.job_value(response.job) if response.HasField("job") else None)

    async def ensure_workflow(
        self, spec: WorkflowSpec, *, dry_run: bool = False, request_id: str | None = None
    ) -> Ensured:
        """Works like `ensure_job`, for a named workflow.

        If the steps, dependencies or dependency rules differ, the workflow is replaced by one with a new id. The old
        workflow finishes the runs that it has started, and is then cancelled.
        """
        require(spec, WorkflowSpec, "spec")
        with within("workflow"):
            workflow = _workflow_message(spec, self.namespace)
        request = build(
            apply_pb2.EnsureWorkflowRequest,
            workflow=workflow,
            dry_run=dry_run,
            request_id=self._request_id(request_id),
        )
        response = await self._mutate(lambda stubs: stubs.apply.EnsureWorkflow, request, _JOB_S * len(workflow.nodes))
        return _value(response.result)

    async def ensure_calendar(
        self, calendar: Calendar, *, dry_run: bool = False, request_id: str | None = None
    ) -> Ensured:
        """Works like `put_calendar`, but reports the differences and changes nothing if there are none."""
        message = calendar_message(calendar, self.namespace)
        request = build(
            apply_pb2.EnsureCalendarRequest,
            calendar=message,
            dry_run=dry_run,
            request_id=self._request_id(request_id),
        )
        return _value((await self._mutate(lambda stubs: stubs.apply.EnsureCalendar, request)).result)

    async def ensure_limit(self, spec: LimitSpec, *, dry_run: bool = False, request_id: str | None = None) -> Ensured:
        """Works like `put_limit`, but reports the differences and changes nothing if there are none."""
        require(spec, LimitSpec, "spec")
        with within("limit"):
            limit = _limit_message(spec)
        request = build(
            apply_pb2.EnsureLimitRequest,
            limit=limit,
            dry_run=dry_run,
            request_id=self._request_id(request_id),
        )
        return _value((await self._mutate(lambda stubs: stubs.apply.EnsureLimit, request)).result)

    async def apply(
        self,
        resources: Iterable[JobSpec | WorkflowSpec | Calendar | LimitSpec],
        *,
        application: str = "",
        dry_run: bool = False,
        prune: bool = False,
        take_over: bool = False,
        progress: Callable[[int, int], None] | None = None,
        request_id: str | None = None,
    ) -> Sequence[Ensured]:
        """Creates or updates many resources in the client's namespace. All are validated before anything changes.

        Returns the effects on calendars, limits, jobs and workflows, in that order, followed by the pruned resources.
        The index in an error's `field` counts resources of one kind, as in "jobs[3].queue". If the call is interrupted,
        repeat it.

        `depends_on` may name a deleted job only if the downstream already depends on it. A one-off that retention has
        removed counts with the outcome that it had, or as skipped if it was a workflow's step. One call can move a job
        name to a step of another workflow, but a swap takes two calls.

        A prune also covers the job's predecessors that are still retiring. It cancels waiting executions beyond a job's
        newest 1,000 in the background, so a worker may still start those. If two pruned workflows have each taken over
        a job from the other, one queued tick may start.

        Args:
            application: The name to record as the owner of these resources. Default: owners do not change.
            dry_run: Reports the effects and changes nothing.
            prune: Removes the resources that `application` owns but that are not in `resources`.
            take_over: Takes over resources that other applications own, instead of raising OwnedByOther.
            progress: Called with the number of changes made and the total, when more than 500 resources are applied in
                chunks.
        """
        common_fields = {
            "namespace": self.namespace,
            "application": application,
            "take_over": take_over,
            "request_id": self._request_id(request_id),
        }
        whole = build(apply_pb2.ApplyRequest, dry_run=dry_run, prune=prune, **common_fields)
        for resource in resources:
            _add(whole, resource)
        places = [(name, number) for name in _LISTS for number in range(len(getattr(whole, name)))]
        if dry_run or len(places) > SLICE:
            # The success of a dry run, or of one chunk, must not release the id.
            request_ids.keep(whole.request_id)
        if dry_run or len(places) <= SLICE:
            return await self._apply(whole)
        whole.dry_run = True
        planned = await self._apply(whole)
        # Do not split the request if jobs have dependencies, or are replaced or pruned. Such changes must be applied in
        # an order that the node can derive only from the whole request.
        is_linked = any(job.HasField("dependencies") for job in whole.jobs) or any(map(_ends_jobs, planned))
        changing = [at for at, one in enumerate(planned) if one.changed and at < len(places) and not is_linked]
        made: dict[int, Ensured] = {}
        for start in range(0, len(changing), SLICE):
            some = changing[start : start + SLICE]
            made.update(
                zip(some, await self._apply_part(whole, [places[at] for at in some], common_fields), strict=True)
            )
            if progress is not None:
                progress(len(made), len(changing))
        # The final call with the whole request prunes, and corrects anything that others have changed meanwhile.
        whole.dry_run = False
        return [made.get(at, one) for at, one in enumerate(await self._apply(whole))]

    async def _apply_part(
        self, whole: apply_pb2.ApplyRequest, places: Sequence[tuple[str, int]], common_fields: dict[str, Any]
    ) -> Sequence[Ensured]:
        part, paths = apply_pb2.ApplyRequest(**common_fields), {}
        for name, number in places:
            paths[f"{name}[{len(getattr(part, name))}]"] = f"{name}[{number}]"
            getattr(part, name).append(getattr(whole, name)[number])
        try:
            return await self._apply(part)
        except RaftschedError as error:
            path, dot, rest = error.field.partition(".")
            error.field = paths.get(path, path) + dot + rest
            raise

    async def _apply(self, request: apply_pb2.ApplyRequest) -> Sequence[Ensured]:
        jobs = len(request.jobs) + sum(len(workflow.nodes) for workflow in request.workflows)
        # The client cannot know how many jobs a prune removes, so it allows a second full timeout for that work.
        work_s = _JOB_S * jobs + (self._timeout_s if request.prune else 0.0)
        response = await self._mutate(lambda stubs: stubs.apply.Apply, request, work_s)
        return [_value(result) for result in response.results]


def _ends_jobs(result: Ensured) -> bool:
    has_jobs = result.kind in (ResourceKind.JOB, ResourceKind.WORKFLOW)
    return has_jobs and result.outcome in (EnsureOutcome.REPLACED, EnsureOutcome.PRUNED)


def _add(request: apply_pb2.ApplyRequest, resource: object) -> None:
    if isinstance(resource, JobSpec):
        with within(f"jobs[{len(request.jobs)}]"):
            request.jobs.append(convert.job_message(resource, request.namespace))
    elif isinstance(resource, WorkflowSpec):
        with within(f"workflows[{len(request.workflows)}]"):
            request.workflows.append(_workflow_message(resource, request.namespace))
    elif isinstance(resource, Calendar):
        with within(f"calendars[{len(request.calendars)}]"):
            request.calendars.append(calendar_message(resource, request.namespace))
    elif isinstance(resource, LimitSpec):
        with within(f"limits[{len(request.limits)}]"):
            request.limits.append(_limit_message(resource))
    else:
        raise InvalidField(
            f"holds a {type(resource).__name__}; give JobSpec, WorkflowSpec, Calendar or LimitSpec", field="resources"
        )


def _workflow_message(spec: WorkflowSpec, namespace: str) -> apply_pb2.WorkflowDefinition:
    workflow = build(apply_pb2.WorkflowDefinition, namespace=namespace, name=spec.name, adopt_id=spec.adopt_id)
    for number, node in enumerate(spec.nodes):
        with within(f"nodes[{number}]"):
            workflow.nodes.append(convert.node_message(node, namespace))
    return workflow


def _limit_message(spec: LimitSpec) -> limit_pb2.Limit:
    limit = limit_pb2.Limit()
    names = ("name", "concurrency", "rate_per_s", "burst", "weight", "circuit_breaker", "ignore_streaks")
    convert.fill_limit(limit, spec.scope, {name: getattr(spec, name) for name in names})
    return limit


def _value(result: apply_pb2.Ensured, job: Job | None = None) -> Ensured:
    return from_message(Ensured, result, job=job)
