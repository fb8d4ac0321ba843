"""A granted block of executions as the message a worker gets."""

from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Leased
from raftsched.v1 import worker_pb2

# Tenants take turns, so each execution of a block may have a kind of its own.
_CACHED_KINDS = 20_000
# By the identity of a profile, which the entry keeps alive.
_kinds: dict[int, tuple[bytes, command_pb2.Profile]] = {}
# The fields of a profile that a JobKind repeats.
_FIELDS = ("namespace", "handler", "queue", "content_type", "tenant", "run_timeout_ms", "max_attempts")


def lease_batch(leased: Leased) -> worker_pb2.LeaseBatch:
    """Columns that say nothing are left empty (see worker.proto)."""
    batch = worker_pb2.LeaseBatch(
        token=leased.token,
        execution_ids=leased.executions,
        job_ids=leased.jobs,
        scheduled_for_ms=leased.scheduled_for_ms,
        payloads=leased.payloads,
        traces=leased.traces,
    )
    kinds: dict[bytes, int] = {}
    index_of = {
        profile_id: kinds.setdefault(_kind(leased.settings[profile_id]), len(kinds))
        for profile_id in dict.fromkeys(leased.profiles)
    }
    batch.MergeFromString(b"".join(kinds))
    if len(kinds) > 1:
        batch.kind_indexes.extend(map(index_of.__getitem__, leased.profiles))
    if leased.attempts.count(1) < len(leased.attempts):
        batch.attempts.extend(leased.attempts)
    for execution, upstreams in leased.upstreams:
        listed = batch.upstreams.add(execution_id=execution)
        for upstream in upstreams:
            add = listed.executions.add if upstream.execution else listed.others.add
            add(node=upstream.node, job_id=upstream.job, execution_id=upstream.execution, state=upstream.state)
    for execution, row in leased.progress.items():
        batch.progress[execution].CopyFrom(
            worker_pb2.ProgressReport(value=row.value, total=row.total, message=row.message)
        )
    return batch


def _kind(profile: command_pb2.Profile) -> bytes:
    """A serialized batch that holds only this profile's JobKind."""
    if (known := _kinds.get(id(profile))) is None:
        if len(_kinds) >= _CACHED_KINDS:
            _kinds.clear()
        kind = {name: getattr(profile, name) for name in _FIELDS}
        known = _kinds[id(profile)] = worker_pb2.LeaseBatch(kinds=[kind]).SerializeToString(), profile
    return known[0]
