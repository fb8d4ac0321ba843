"""The random calls with job keys, and the checks of rule 14. `operations.py` draws them."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import timedelta
from functools import partial

from google.rpc.error_details_pb2 import ErrorInfo

from raftsched.client import JobKeyTaken, JobSpec, Node
from raftsched.client.messages.convert import job_message
from raftsched.v1 import job_pb2
from tests.reference.jobs import Execution, moment
from tests.reference.specs import Specs, describe
from tests.reference.world import Request, RuleBroken, Step, World, attempt, expect

RULE = 14
# For each send: the id of the job that does its work, and whether the send was merged.
Outcomes = list[tuple[int, bool]]
_REFUSED = (0, False)


def send(world: World, step: Step) -> None:
    """Sends one job, or several in one call. A few of these have no key."""
    rng, model = step.rng, world.model
    way = rng.choice((_create, _create, _batch, _bulk))
    specs = [_draw(world, step)]
    for _ in range(0 if way is _create else rng.randint(1, 3)):
        draws = Specs(rng, world.features)
        # A batch whose jobs differ only in their payloads takes a path of its own.
        similar = replace(specs[0], payload=draws.payload())
        plain = replace(draws.root(recurs=False), namespace=step.namespace)
        specs += rng.choices((similar, _draw(world, step), plain), (3, 3, 1))
    step.text, step.rule = f"{way.__name__[1:]} {'; '.join(map(describe, specs))}", RULE
    call = partial(way, world, specs, f"send-{rng.getrandbits(64)}")
    if way is not _bulk and model.mixes_tenants(specs):
        expect(attempt(call), False, RULE)
        return
    outcomes = _request(world, step, call)
    if _REFUSED in outcomes:
        # A repeat may succeed.
        world.requests.pop()
    for spec, (number, is_merged) in zip(specs, outcomes, strict=True):
        if way is _bulk and model.mixes_tenants([spec]) != (not number):
            raise RuleBroken(RULE, f"a send returns {number, is_merged}, which does not fit the tenant of its key")
        if not number:
            continue
        job = model.merge(spec)
        if (model.jobs.get(number), is_merged) != (job, job is not None):
            raise RuleBroken(RULE, f"a send returns {number, is_merged}, not {job or 'a new job'}")
        step.targets.append(job or model.create(number, spec, ()))
        step.is_audited |= job is None


def _draw(world: World, step: Step) -> JobSpec:
    """Returns a job with a key, preferably with one that is in use in any namespace."""
    spec = replace(Specs(step.rng, world.features).keyed(), namespace=step.namespace)
    used = [one.spec for one in world.model.executions() if one.spec.key and one.is_open]
    like = step.rng.choice([spec, *used, *used])
    return replace(spec, handler=like.handler, key=like.key)


def _create(world: World, specs: list[JobSpec], request_id: str) -> Outcomes:
    job = world.client.create_spec(*specs, request_id=request_id)
    return [(job.id, job.merged)]


def _batch(world: World, specs: list[JobSpec], request_id: str) -> Outcomes:
    request = job_pb2.BatchCreateJobsRequest(jobs=[job_message(spec, "") for spec in specs], request_id=request_id)
    response = world.call("jobs", "BatchCreateJobs", request)
    return [*zip(response.job_ids, response.merged or [False] * len(specs), strict=True)]


def _bulk(world: World, specs: list[JobSpec], request_id: str) -> Outcomes:
    """Sends the jobs as the SDK does with concurrent creates."""
    requests = [{"job": job_message(spec, ""), "request_id": f"{request_id}-{at}"} for at, spec in enumerate(specs)]
    response = world.call("jobs", "BulkCreateJobs", job_pb2.BulkCreateJobsRequest(requests=requests))
    for error in (one.error for one in response.outcomes if one.HasField("error")):
        info = ErrorInfo()
        if not any(detail.Unpack(info) for detail in error.details) or info.reason != JobKeyTaken.default_reason:
            raise RuleBroken(RULE, f"a send was refused with {info.reason}: {error.message}")
    return [(one.created.job.id, one.created.merged) for one in response.outcomes]


def cancel_by_key(world: World, step: Step) -> None:
    spec, request_id = _draw(world, step), f"cancel-{len(world.requests)}"
    step.text, step.rule, step.ends = f"job cancel --handler {spec.handler} --key {spec.key}", RULE, True
    step.text += f", for the tenant {spec.tenant}" if spec.tenant else ""
    client = world.clients[step.namespace]
    call = partial(client.cancel_by_key, spec.handler, spec.key, tenant=spec.tenant, request_id=request_id)
    ids = _request(world, step, call)
    step.targets = world.model.cancel_by_key(spec)
    step.is_audited = bool(step.targets)
    if sorted(ids) != sorted(job.id for job in step.targets):
        raise RuleBroken(RULE, f"the call has cancelled {ids}, not {step.targets}")


def _request(world: World, step: Step, call: Callable[[], list]) -> list:
    """Makes a call that must be accepted, and keeps it for `repeat_request`."""
    expect(result := attempt(call), True, RULE)
    step.text += f" -> {result}"
    world.requests.append(Request(step, call, result))
    return result


def repeat_request(world: World, step: Step) -> None:
    """Repeats a send or a cancel with its request id. The model stays as it is."""
    if world.requests:
        first = step.rng.choice(world.requests[-5:])
        step.text, step.rule, step.namespace = f"repeat {first.step.text}", RULE, first.step.namespace
        result = attempt(first.call)
        if result != first.result:
            raise RuleBroken(RULE, f"the repeat returns {result}")


def misuse_key(world: World, step: Step) -> None:
    """Makes a call that must be refused, and that must leave the jobs of its key as they are."""
    client, spec, minute = world.clients[step.namespace], _draw(world, step), timedelta(minutes=1)
    odd = [
        {"name": "keyed"},
        {"delay": None, "every": minute},
        {"key": None, "if_running": "skip"},
        {"if_waiting": "keep", "max_delay": minute},
        {"delay": 2 * minute, "max_delay": minute},
    ]
    calls = {"put a key into a workflow": partial(client.create_workflow, [Node("root", spec)])}
    for job in filter(None, world.model.places(spec)):
        odd.append({"delay": None, "start_deadline": None, "depends_on": [job.id]})
        calls[f"trigger {job}"] = partial(client.trigger, job.id)
        for one in job.unfinished:
            if not world.model.may_start(one):
                calls[f"retry {one.id}"] = partial(client.retry_execution, one.id)
        for change in ({"handler": "other"}, {"name": "keyed"}, {"every": minute}):
            calls[f"update {job} with {change}"] = partial(client.update, job.id, **change)
    for change in odd:
        calls[f"batch {describe(spec)}, also with {change}"] = partial(
            client.create_many, [spec, replace(spec, **change)]
        )
    step.text, step.rule = step.rng.choice([*calls]), RULE
    expect(attempt(calls[step.text]), False, RULE)


# --- checks ---


def check_leased(world: World, taken: list[Execution]) -> None:
    for one in taken:
        if not world.model.may_start(one):
            raise RuleBroken(RULE, f"execution {one.id} of {one.job} was leased early, or beside a job with its key")


def keys_are_shown(world: World, _step: Step) -> Iterator[str]:
    """Compares each job's key and count of sends, and the time and readiness of its execution."""
    for job in world.model.present():
        real, before = world.seen.jobs[job.id], world.before.jobs.get(job.id)
        if (real.key, real.sends) != (job.spec.key, job.sends):
            yield f"{job} shows the key {real.key} and {real.sends} sends, not {job.spec.key} and {job.sends}"
        if before and before.payload != real.payload and before.etag == real.etag:
            yield f"{job} has a new payload and its old etag"
        for one in job.unfinished if job.spec.key else ():
            if (shown := world.seen.executions[one.id].scheduled_for) != moment(one.time_ms):
                yield f"execution {one.id} of {job} is scheduled for {shown}, not {moment(one.time_ms)}"
            is_ready, may_start = world.seen.executions[one.id].state == "PENDING", world.model.may_start(one)
            if is_ready and not may_start:
                yield f"execution {one.id} of {job} is ready too early"
            if may_start and not (is_ready or one.attempts or world.is_queue_full):
                yield f"execution {one.id} of {job} is still deferred"
