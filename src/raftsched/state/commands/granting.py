"""Grants executions that a lease has taken: stores their lease blocks, and collects what their workers need."""

from collections.abc import Mapping, Sequence

import numpy as np

from raftsched.state.context import ApplyContext
from raftsched.state.results import Leased
from raftsched.state.rules import traces
from raftsched.state.rules.dependencies import upstreams
from raftsched.state.rules.executions import lease_blocks
from raftsched.state.rules.executions.lease_blocks import NewLeaseBlock
from raftsched.state.rules.metrics import event_counters
from raftsched.store import arrays, keys, rows
from raftsched.store.executions import journals
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.note_rows import ProgressRow
from raftsched.store.jobs import movable_payloads


def grant(
    context: ApplyContext, taken: ExecutionBatch, blocks: Sequence[NewLeaseBlock], progress: Mapping[int, ProgressRow]
) -> list[Leased]:
    """Stores the lease blocks. `taken` has the records from before the lease, block after block."""
    lease_blocks.add(context, taken, blocks)
    return results_of(context, taken, blocks, progress)


def results_of(
    context: ApplyContext, taken: ExecutionBatch, blocks: Sequence[NewLeaseBlock], progress: Mapping[int, ProgressRow]
) -> list[Leased]:
    """Returns a result for each lease block, but only on the proposer, which alone sends them to the workers."""
    if not context.is_own:
        return []
    event_counters.leased(context, taken)
    columns = taken.ids, taken["job"], taken["scheduled_for_ms"], taken["profile"]
    ids, jobs, scheduled_for_ms, profiles = (tuple(column.tolist()) for column in columns)
    attempts = (taken["failures"] + 1).tolist()
    settings, tenants = context.catalog.worker_settings(taken["profile"])
    payloads = _payloads(context, taken) if np.count_nonzero(taken.payload_bytes) else ()
    traced = traces.of_executions(context, taken)
    outcomes = dict(upstreams.of_executions(context, taken)) if upstreams.any_depends(context, taken) else {}
    traits = context.catalog.columns(taken["profile"]).counts
    is_exclusive = any(one.has_key or one.skips_overlap or not one.fires_in_batches for one in traits)
    lengths = _journal_lengths(context, ids)
    return [
        Leased(
            session=session,
            token=token,
            executions=ids[part],
            jobs=jobs[part],
            scheduled_for_ms=scheduled_for_ms[part],
            attempts=attempts[part],
            profiles=profiles[part],
            payloads=payloads[part] if any(payloads[part]) else (),
            upstreams=[(one, outcomes[one]) for one in ids[part] if one in outcomes] if outcomes else (),
            settings=settings[part],
            tenants=tenants[part],
            traces=traces.messages(ids[part], traced) if traced else [],
            progress={one: progress[one] for one in ids[part] if one in progress} if progress else {},
            is_exclusive=is_exclusive,
            journal_entries=lengths and {one: lengths[one] for one in ids[part] if one in lengths},
        )
        for session, token, part in blocks
    ]


def _journal_lengths(context: ApplyContext, ids: Sequence[int]) -> dict[int, int] | None:
    if not journals.covers(context.writer, context.token):
        return None
    found = journals.among(context.writer, ids) if context.writer.has_rows(context.tables.families) else ()
    return {one.execution: one.length for one in found if one.length}


def _payloads(context: ApplyContext, taken: ExecutionBatch) -> list[bytes]:
    writer, tables = context.writer, context.tables
    # In order of key, LMDB's cursor often finds the next row on its current page.
    order = arrays.stable_order(jobs := taken["job"])
    with writer.prefetching("payloads", jobs):
        found = writer.get_each(tables.payloads, arrays.as_keys(jobs[order]))
    payloads = [found[at] or b"" for at in arrays.stable_order(order).tolist()]
    for at in (taken.causes & rows.OWN_PAYLOAD).nonzero()[0].tolist():
        key = movable_payloads.key_of(writer, keys.pack_id(taken.ids.item(at)))
        (payloads[at],) = writer.get_all(tables.execution_payloads, [key])
    return payloads
