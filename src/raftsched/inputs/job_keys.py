"""Validates job keys with their settings, and converts them for a command. `state/rules/job_keys/` applies them."""

from collections.abc import Sequence
from itertools import compress

from raftsched.inputs import delays, validate
from raftsched.inputs.canonical import canonical_bytes
from raftsched.inputs.settings import DEFAULT_NAMESPACE
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels, limits
from raftsched.model.errors import InvalidField
from raftsched.v1 import job_pb2

# The fields of Job that make up a KeyPolicy. They apply to one create, and are not stored.
POLICY_FIELDS = ("if_waiting", "if_running", "max_delay")


def checked_policy(job: job_pb2.Job) -> bytes:
    """Validates the job's key and its settings. Raises InvalidField, with a field path relative to the job.

    Returns the serialized KeyPolicy. It omits defaults, so that stating them does not change a request's fingerprint.
    """
    if job.key:
        validate.check_text(job.key, limits.JOB_KEY_MAX_LENGTH, "key")
        if job.name:
            raise InvalidField("a job has either a name or a key; leave one of them unset", field="key")
        if (kind := job.WhichOneof("schedule")) in ("cron", "interval", "dependencies"):
            raise InvalidField(f"excludes {kind}; a job with a key runs once, at run_at or after delay", field="key")
    given = job.if_waiting, job.if_running, job.HasField("max_delay")
    if not any(given):
        return b""
    if not job.key:
        raise InvalidField("needs a key", field=next(compress(POLICY_FIELDS, given)))
    if job.if_waiting not in job_pb2.IfWaiting.values():
        raise InvalidField(f"{job.if_waiting} is not a policy; REPLACE and KEEP are allowed", field="if_waiting")
    if job.if_running not in job_pb2.IfRunning.values():
        raise InvalidField(f"{job.if_running} is not a policy; QUEUE, SKIP and REPLACE are allowed", field="if_running")
    policy = command_pb2.KeyPolicy(
        if_waiting=0 if job.if_waiting == job_pb2.IF_WAITING_REPLACE else job.if_waiting,
        if_running=0 if job.if_running == job_pb2.IF_RUNNING_QUEUE else job.if_running,
        max_delay_ms=_max_delay_ms(job) if job.HasField("max_delay") else None,
    )
    return canonical_bytes(policy)


def _max_delay_ms(job: job_pb2.Job) -> int:
    if job.if_waiting == job_pb2.IF_WAITING_KEEP:
        raise InvalidField("does not apply with if_waiting KEEP, which moves no job; leave it unset", field="max_delay")
    if job.start_deadline.ToNanoseconds():
        problem = "excludes start_deadline, which could then have passed before the last send; leave one of them unset"
        raise InvalidField(problem, field="max_delay")
    max_ms = validate.duration_ms(job.max_delay, "max_delay", low_ms=0, high_ms=limits.MAX_DELAY_MAX_MS)
    if max_ms < (delay_ms := delays.delay_ms(job, "delay")):
        raise InvalidField(f"must be at least the delay of {validate.duration_text(delay_ms)}", field="max_delay")
    return max_ms


def refuse_key(job: job_pb2.Job, kind: str = "a workflow step, a named schedule or a declared job") -> None:
    """Raises InvalidField if the job has a key or one of its settings."""
    if job.key:
        raise InvalidField(f"does not apply to {kind}; leave it unset", field="key")
    checked_policy(job)


def batch_cost(create: command_pb2.CreateJobs, jobs: Sequence[job_pb2.Job]) -> int:
    """Estimates the cost of applying a batch, in plain creates. Raises InvalidField if it has too many keys."""
    count, most = len(create.job_keys.keys), limits.BATCH_MAX_KEYS
    if count > most and len(create.profiles) == 1:
        count = len(set(create.job_keys.keys[:]))
    elif count > most:
        count = len({(job.namespace, job.handler, job.key) for job in jobs if job.key})
    if count > most:
        raise InvalidField(f"At most {most:,} different job keys at once.", field="jobs", limit=str(most))
    return max(len(jobs), count * limits.BATCH_MAX_JOBS // most)


def cancel_command(request: job_pb2.CancelJobsByKeyRequest, request_id: str, level: int) -> command_pb2.Command:
    """Validates the request, and returns its command. Raises InvalidField."""
    cancel = command_pb2.CancelJobsByKey(
        namespace=request.namespace or DEFAULT_NAMESPACE,
        handler=request.handler,
        key=request.key,
        request_id=request_id,
    )
    validate.check_namespace(cancel.namespace)
    validate.check_handler(cancel.handler)
    if not cancel.key:
        raise InvalidField(f"empty; 1–{limits.JOB_KEY_MAX_LENGTH} characters are allowed", field="key")
    validate.check_text(cancel.key, limits.JOB_KEY_MAX_LENGTH, "key")
    validate.check_request_id(cancel.request_id)
    validate.check_text(request.tenant, limits.TENANT_MAX_LENGTH, "tenant")
    # Below that level, tenants share the jobs of a key.
    if level >= levels.KEYS_OF_TENANTS:
        cancel.tenant = request.tenant
    return command_pb2.Command(cancel_jobs_by_key=cancel)
