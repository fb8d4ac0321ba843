"""Applies CreateEach, which batches independent requests that each create one one-off job.

Every job has its own idempotency key and its own result. Writing the jobs together costs about a third as much as one
CreateJobs command for each.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.state.context import ApplyContext
from raftsched.state.results import CreatedEach, JobsCreated, KeyConflict
from raftsched.state.rules.creation.checks import check_jobs, check_profiles
from raftsched.state.rules.creation.columns import columns
from raftsched.state.rules.creation.new_jobs import intern_profiles, write_jobs
from raftsched.state.rules.dependencies import new_edges
from raftsched.state.rules.requests import idempotency_keys
from raftsched.state.rules.requests.idempotency_keys import Known
from raftsched.store import id_columns, keys


def apply_create_each(context: ApplyContext, command: command_pb2.CreateEach) -> CreatedEach:
    """Creates each job whose idempotency key is new.

    Raises InvalidField for the whole batch if any job is invalid. The proposer can then send the jobs singly, so that
    only the invalid request fails.
    """
    create = command.create
    count = len(create.jobs)
    if not 1 <= count <= limits.BATCH_MAX_JOBS:
        raise InvalidField(f"has {count} jobs; one call takes 1–{limits.BATCH_MAX_JOBS:,}", field="create.jobs")
    for field, size in (("keys", keys.IDEMPOTENCY_BYTES), ("fingerprints", idempotency_keys.FINGERPRINT_BYTES)):
        if len(getattr(command, field)) != count * size:
            raise InvalidField(f"is not {size} bytes for each job", field=field)
    profiles = check_profiles(create)
    jobs = columns(create)
    if create.schedules or create.nodes or create.key or any(jobs.names):
        raise InvalidField(
            "must contain only one-off jobs without names, and no workflow or idempotency key for the whole batch",
            field="create",
        )
    check_jobs(context, jobs, create, profiles)
    if new_edges.check(context, create, profiles) is not None:
        raise InvalidField("must contain only jobs without upstreams", field="create")

    request_keys = id_columns.split(command.keys, keys.IDEMPOTENCY_BYTES)
    fingerprints = id_columns.split(command.fingerprints, idempotency_keys.FINGERPRINT_BYTES)
    known = idempotency_keys.find_each(context, request_keys)
    # The first request with a key creates the job. A later request with that key gets the same job, or a conflict.
    new: dict[bytes, int] = {}
    for number, key in enumerate(request_keys):
        if key not in known:
            new.setdefault(key, number)
    if new:
        made = jobs.some([*new.values()])
        first = write_jobs(context, made, intern_profiles(context, made, create), [])
        digests = [fingerprints[number] for number in new.values()]
        idempotency_keys.remember_each(context, [*new], digests, first)
        known.update(
            (key, Known(digest, range(job, job + 1)))
            for job, (key, digest) in enumerate(zip(new, digests, strict=True), first)
        )
    if not context.is_own:
        return CreatedEach(())
    return CreatedEach(
        [
            JobsCreated(known[key].job_ids, existed=new.get(key) != number)
            if known[key].fingerprint == fingerprint
            else KeyConflict(known[key].job_ids)
            for number, (key, fingerprint) in enumerate(zip(request_keys, fingerprints, strict=True))
        ]
    )
