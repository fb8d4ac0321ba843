"""Applies CreateEach, a batch of independent requests for one plain one-off job each.

Nodes propose CreateMany instead, but the log of a converted cluster may still hold this command.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.state.commands.job_keys import end_jobs, write_sends
from raftsched.state.context import ApplyContext
from raftsched.state.results import CreatedEach
from raftsched.state.rules.creation.checks import check_jobs, check_profiles
from raftsched.state.rules.creation.columns import columns
from raftsched.state.rules.creation.new_jobs import intern_profiles, write_jobs
from raftsched.state.rules.dependencies import new_edges
from raftsched.state.rules.job_keys.checks import checked_sends
from raftsched.state.rules.job_keys.decision import Decision
from raftsched.state.rules.requests import idempotency_keys
from raftsched.state.rules.requests.idempotency_keys import Known
from raftsched.store import id_columns, keys


def apply_create_each(context: ApplyContext, command: command_pb2.CreateEach) -> CreatedEach:
    """Creates each job whose idempotency key is new.

    Raises InvalidField or PermissionDenied for the whole batch if any job is refused. The proposer can then send the
    jobs singly, so that only that request fails.
    """
    create = command.create
    count = len(create.jobs)
    if not 1 <= count <= limits.BATCH_MAX_JOBS:
        raise InvalidField(f"has {count} jobs; one call takes 1–{limits.BATCH_MAX_JOBS:,}", field="create.jobs")
    for field, size in (("keys", keys.IDEMPOTENCY_BYTES), ("fingerprints", idempotency_keys.FINGERPRINT_BYTES)):
        if len(getattr(command, field)) != count * size:
            raise InvalidField(f"is not {size} bytes for each job", field=field)
    profiles = check_profiles(create)
    jobs = columns(context.writer, create)
    if create.schedules or create.nodes or create.key or any(jobs.names):
        raise InvalidField(
            "must contain only one-off jobs without names, and no workflow or idempotency key for the whole batch",
            field="create",
        )
    check_jobs(context, jobs, create, profiles)
    if new_edges.check(context, create.jobs, profiles) is not None:
        raise InvalidField("must contain only jobs without upstreams", field="create")
    sends = checked_sends(create, jobs, profiles)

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
        if sends:
            decision = Decision(context, made, profiles, create.profiles, [sends[at] for at in new.values()])
            job_ids, merged = write_sends(context, create, made, decision, []).job_ids, decision.merged
            end_jobs(context, decision)
        else:
            job_ids = write_jobs(context, made, intern_profiles(context, made, create), []).job_ids
            merged = [False] * len(new)
        requests = [
            Known(fingerprints[number], [job], [True])
            if is_merged
            else Known(fingerprints[number], range(job, job + 1))
            for number, job, is_merged in zip(new.values(), job_ids, merged, strict=True)
        ]
        idempotency_keys.remember_each(context, [*new], requests, made)
        known.update(zip(new, requests, strict=True))
    # With job keys, every replica needs the results, since the audit record names the jobs that absorbed sends.
    if not (context.is_own or sends):
        return CreatedEach(())
    return CreatedEach(
        [
            known[key].result_for(fingerprint, existed=new.get(key) != number)
            for number, (key, fingerprint) in enumerate(zip(request_keys, fingerprints, strict=True))
        ]
    )
