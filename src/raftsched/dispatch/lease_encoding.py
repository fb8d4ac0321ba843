"""A granted block of executions as the message a worker gets."""

from functools import lru_cache
from operator import attrgetter
from typing import Any

from raftsched.internal.v1 import command_pb2
from raftsched.state.results import Leased
from raftsched.v1 import worker_pb2

# Tenants take turns, so each execution of a block may have a kind of its own.
_CACHED_KINDS = 20_000
_kinds: dict[int, tuple[command_pb2.Profile, bytes]] = {}
# The fields of a profile that a JobKind repeats.
_FIELDS = ("namespace", "handler", "queue", "content_type", "tenant", "run_timeout_ms", "max_attempts")
_shown = attrgetter(*_FIELDS)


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
        profile_id: kinds.setdefault(_kind(profile_id, leased.settings[profile_id]), len(kinds))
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


def _kind(profile_id: int, profile: command_pb2.Profile) -> bytes:
    """A serialized batch that holds only this profile's JobKind."""
    known = _kinds.get(profile_id)
    if known is not None and known[0] is profile:
        return known[1]
    if len(_kinds) >= _CACHED_KINDS:
        _kinds.clear()
    serialized = _serialized(_shown(profile))
    _kinds[profile_id] = profile, serialized
    return serialized


@lru_cache(maxsize=_CACHED_KINDS)
def _serialized(values: tuple[Any, ...]) -> bytes:
    """Profiles that differ in their concurrency keys alone have the same kind."""
    return worker_pb2.LeaseBatch(kinds=[dict(zip(_FIELDS, values, strict=True))]).SerializeToString()
