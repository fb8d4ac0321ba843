"""Encodes the result of a Lease command as the LeaseBatch message that a worker stream sends."""

from itertools import count

from raftsched.state.results import Leased
from raftsched.v1 import worker_pb2


def lease_batch(leased: Leased) -> worker_pb2.LeaseBatch:
    """Returns the message for a lease. Columns that would hold only default values stay empty; see worker.proto."""
    batch = worker_pb2.LeaseBatch(
        token=leased.token,
        execution_ids=leased.executions,
        job_ids=leased.jobs,
        scheduled_for_ms=leased.scheduled_for_ms,
        payloads=leased.payloads,
        traces=leased.traces,
    )
    kinds = [*map(leased.kinds.__getitem__, leased.profiles)]
    index_of = dict(zip(dict.fromkeys(kinds), count(), strict=False))
    batch.MergeFromString(b"".join(index_of))
    if len(index_of) > 1:
        batch.kind_indexes.extend(map(index_of.__getitem__, kinds))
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
