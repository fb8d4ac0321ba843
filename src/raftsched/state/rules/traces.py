"""Propagates W3C trace context from the call that creates or triggers a job to the workers that lease its executions.

The context is stored per job or per triggered execution. It becomes the parent span of a trigger's execution and of a
one-off's first execution. Other executions get it as a span link.
"""

from collections.abc import Mapping, Sequence

from raftsched.state.context import ApplyContext, grouped
from raftsched.store import keys, rows
from raftsched.store.cursors import find_among
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.jobs import job_table
from raftsched.store.records.trace_rows import OF_EXECUTION, OF_JOB
from raftsched.v1 import worker_pb2


def keep(context: ApplyContext, kind: bytes, new_keys: Sequence[bytes], own: Sequence[str] = ()) -> None:
    """Stores the trace contexts of new jobs or executions: each one's in `own`, or else the command's.

    `kind` is OF_JOB or OF_EXECUTION, and says which of these `new_keys` identifies. The keys must ascend.
    """
    if any(own):
        traced = {kind + key: trace.encode() for key, trace in zip(new_keys, own, strict=True) if trace}
        context.writer.put_many(context.tables.traces, [*traced], [*traced.values()])
    elif context.trace:
        context.writer.put_same(context.tables.traces, [kind + key for key in new_keys], context.trace.encode())


def forget(context: ApplyContext, kind: bytes, gone_keys: Sequence[bytes]) -> None:
    if context.writer.has_rows(context.tables.traces) and (found := _find(context, kind, gone_keys)):
        context.writer.delete_many(context.tables.traces, [kind + key for key in found])


def of_executions(context: ApplyContext, leased: ExecutionBatch) -> dict[int, tuple[bytes, bool]]:
    """Returns, by execution id, the trace context of each execution that has one, and whether it is a span link."""
    if not context.writer.has_rows(context.tables.traces):
        return {}
    execution_keys = leased.execution_keys()
    of_triggers = _find(context, OF_EXECUTION, execution_keys)
    of_jobs = _find(context, OF_JOB, leased.packed_jobs())
    if not of_triggers and not of_jobs:
        return {}
    job_rows = job_table.get_many(context.writer, list(of_jobs))
    recurring = {packed_job for packed_job, job_row in job_rows if job_row[rows.JOB_SCHEDULE] != rows.NO_SCHEDULE}
    traced = {}
    for execution_key, execution_row in zip(execution_keys, leased.rows(), strict=True):
        packed_job = execution_row[rows.EXECUTION_JOB]
        if execution_key in of_triggers:
            group = of_triggers[execution_key], False
        elif packed_job in of_jobs:
            group = (
                of_jobs[packed_job],
                packed_job in recurring or execution_row[rows.EXECUTION_PREVIOUS] != keys.NO_EXECUTION,
            )
        else:
            continue
        traced[keys.unpack_id(execution_key)] = group
    return traced


def messages(executions: Sequence[int], traced: Mapping[int, tuple[bytes, bool]]) -> list[worker_pb2.TraceContext]:
    """Returns the distinct trace contexts of some executions, each with its execution ids."""
    own = [execution for execution in executions if execution in traced]
    by_trace = grouped([traced[execution] for execution in own], own)
    return [_message(trace, ids, is_link=is_link) for (trace, is_link), ids in by_trace]


def _find(context: ApplyContext, kind: bytes, wanted: Sequence[bytes]) -> dict[bytes, bytes]:
    return find_among(context.writer.cursor(context.tables.traces), kind, wanted)


def _message(trace: bytes, execution_ids: Sequence[int], *, is_link: bool) -> worker_pb2.TraceContext:
    parent, _, state = trace.decode().partition(" ")
    return worker_pb2.TraceContext(execution_ids=execution_ids, traceparent=parent, tracestate=state, is_link=is_link)
