"""Grants executions that leases have taken: stores their lease blocks, and collects what their workers need."""

from array import array
from collections.abc import Mapping, Sequence
from operator import not_
from typing import NamedTuple, cast

import lmdb
import numpy as np

from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.state.results import Leased
from raftsched.state.rules import traces
from raftsched.state.rules.dependencies import upstreams
from raftsched.state.rules.executions import lease_blocks
from raftsched.state.rules.executions.lease_blocks import NewLeaseBlock
from raftsched.state.rules.metrics import event_counters
from raftsched.state.scheduler.shares.accounts import Granted
from raftsched.store import arrays, id_columns, keys, rows
from raftsched.store.arrays import Ints
from raftsched.store.executions import families, journals
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.note_rows import ProgressRow
from raftsched.store.jobs import job_table, movable_payloads


class Recipient(NamedTuple):
    """Who gets a lease block of `size` executions. Its result goes to `leases[share]`, unless `leases` is None."""

    session: int
    token: int
    size: int
    leases: dict[int, Leased] | None
    share: int


class Grants:
    """Collects the lease blocks of several selections, so that they are stored as one batch.

    A block counts for its session and in the fair shares at once, and for limits and keys after `charge_limits`. But
    until `store`, the store has its executions as PENDING, although they have left the ready queue. So call `store`
    before anything that reads leases, or that ends executions.
    """

    def __init__(self, context: ApplyContext) -> None:
        self._context = context
        self._clear()

    def _clear(self) -> None:
        # The number of executions that are not stored yet.
        self.size = 0
        # For each selection: its executions, and the position in `_blocks` of each.
        self._taken: list[ExecutionBatch] = []
        self._block_of: list[Ints] = []
        # How many of the selections the limits have counted.
        self._charged = 0
        # Parallel lists.
        self._blocks: list[NewLeaseBlock] = []
        self._recipients: list[Recipient] = []
        self._progress: dict[int, ProgressRow] = {}

    def add(
        self, taken: ExecutionBatch, recipients: Sequence[Recipient], owners: Ints, progress: Mapping[int, ProgressRow]
    ) -> None:
        """Grants each execution of one selection to the recipient at its position in `owners`."""
        context, blocks = self._context, _blocks_for(recipients, self.size)
        lease_blocks.count_new(context, blocks, taken.first("suspicion"))
        context.accounts.note_granted(Granted(taken, [one.session for one in recipients], owners))
        self._taken.append(taken)
        self._block_of.append(owners + len(self._blocks))
        self._blocks += blocks
        self._recipients += recipients
        self._progress |= progress
        self.size = blocks[-1].part.stop

    def charge_limits(self) -> None:
        """Call it before a selection. It does nothing while there are no limits, and no execution waits for a key."""
        context, limits = self._context, self._context.limits
        if self.size and (limits.limited or limits.default or context.ready.key_queues):
            self._charge_rest()

    def _charge_rest(self) -> None:
        if rest := self._taken[self._charged :]:
            self._charge(ExecutionBatch.joined(rest))

    def _charge(self, taken: ExecutionBatch) -> None:
        context, self._charged = self._context, len(self._taken)
        context.limits.acquire(columns := context.catalog.columns(taken["profile"]), context.now_ms)
        for ready in context.ready_queues():
            if ready.key_queues:
                ready.key_queues.review(columns["concurrency_key"].tolist())

    def store(self) -> None:
        """Writes the executions and their lease blocks, and fills in the recipients' results."""
        if not self.size:
            return
        context, blocks = self._context, self._blocks
        taken, block_of = ExecutionBatch.joined(self._taken), np.concatenate(self._block_of)
        sessions, tokens = np.array([(one.session, one.token) for one in blocks], np.int64).T
        leased = taken.changed(
            status=ExecutionState.LEASED,
            attempt=taken["failures"] + 1,
            session=sessions[block_of],
            token=tokens[block_of],
            leased_ms=context.now_ms,
            started_ms=0,
            ended_ms=0,
        )
        context.executions.write(leased)
        context.accounts.note_stored()
        by_block = taken.take(arrays.stable_order(block_of)) if len(blocks) > 1 else taken
        lease_blocks.store(context, by_block, blocks)
        if self._charged:
            self._charge_rest()
        else:
            self._charge(by_block)
        self._fill_in_results(by_block)
        self._clear()

    def _fill_in_results(self, by_block: ExecutionBatch) -> None:
        recipients, blocks = self._recipients, self._blocks
        if not (own := [one for one in recipients if one.leases is not None]):
            return
        if len(own) < len(recipients):
            is_own = np.repeat([one.leases is not None for one in recipients], [one.size for one in recipients])
            by_block, blocks = by_block.where(is_own), _blocks_for(own, 0)
        for one, result in zip(own, results_of(self._context, by_block, blocks, self._progress), strict=True):
            assert one.leases is not None
            one.leases[one.share] = result


def _blocks_for(recipients: Sequence[Recipient], start: int) -> list[NewLeaseBlock]:
    return [NewLeaseBlock(one.session, one.token, slice(start, start := start + one.size)) for one in recipients]


def results_of(
    context: ApplyContext, taken: ExecutionBatch, blocks: Sequence[NewLeaseBlock], progress: Mapping[int, ProgressRow]
) -> list[Leased]:
    """Returns what the proposer sends to the workers. `taken` has the records before the lease, block after block."""
    event_counters.leased(context, taken)
    ids, scheduled_for_ms = tuple(taken.ids.tolist()), tuple(taken["scheduled_for_ms"].tolist())
    jobs = taken.records["job"].astype("<i8")
    profiles = array("q", (profile_ids := taken["profile"]).tobytes())
    attempts = (taken["failures"] + 1).tolist()
    settings, tenants = context.catalog.worker_settings(profile_ids)
    payloads = _payloads(context, taken) if True in (taken.payload_bytes != 0).tobytes() else ()
    traced = traces.of_executions(context, taken)
    outcomes = dict(upstreams.of_executions(context, taken)) if upstreams.any_depends(context, taken) else {}
    lengths, rounds, with_cleanups = _flows(context, ids)
    return [
        Leased(
            session=session,
            token=token,
            executions=ids[part],
            encoded_jobs=jobs[part].tobytes(),
            scheduled_for_ms=scheduled_for_ms[part],
            attempts=attempts[part],
            profiles=profiles[part],
            payloads=payloads[part] if any(payloads[part]) else (),
            upstreams=[(one, outcomes[one]) for one in ids[part] if one in outcomes] if outcomes else (),
            settings=settings[part],
            tenants=tenants[part],
            traces=traces.messages(ids[part], traced) if traced else [],
            progress={one: progress[one] for one in ids[part] if one in progress} if progress else {},
            journal_entries=lengths and {one: lengths[one] for one in ids[part] if one in lengths},
            rounds={one: rounds[one] for one in ids[part] if one in rounds} if rounds else None,
            with_cleanups=[one for one in ids[part] if one in with_cleanups] if with_cleanups else None,
        )
        for session, token, part in blocks
    ]


def _flows(context: ApplyContext, ids: Sequence[int]) -> tuple[dict[int, int] | None, dict[int, int], set[int]]:
    """Returns the lengths of the journals and the rounds, by execution id, and the executions that have cleanups."""
    writer = context.writer
    if not journals.covers(writer, context.token):
        return None, {}, set()
    if not (writer.has_rows(context.tables.families) and (found := journals.among(writer, ids))):
        return {}, {}, set()
    return (
        {one.execution: one.length for one in found if one.length},
        {one.execution: one.round for one in found if one.round},
        {one.execution for one in found if _has_cleanups(context, one.execution)},
    )


def _has_cleanups(context: ApplyContext, execution: int) -> bool:
    family = families.of_execution(context.writer, execution)
    named = family and context.writer.get(context.tables.families, families.own_key(family.id, families.CLEANUPS))
    return bool(named and families.Upload.unpack(named).size)


def _payloads(context: ApplyContext, taken: ExecutionBatch) -> list[bytes]:
    writer, tables = context.writer, context.tables
    # In order of key, LMDB's cursor often finds the next row on its current page.
    order = arrays.stable_order(jobs := taken["job"])
    places = order.copy()
    places[order] = np.arange(order.size)
    with writer.prefetching(writer.tables.payloads, jobs):
        found = writer.get_each(tables.payloads, arrays.as_keys(jobs[order]))
    payloads = [*id_columns.picked(cast("list[bytes]", found), places.tolist())]
    has_own = taken.causes & rows.OWN_PAYLOAD != 0
    if not all(found):
        payloads = [one or b"" for one in payloads]
        is_absent = np.fromiter(map(not_, payloads), bool)
        _verify_absence(context, jobs[is_absent & ~has_own & (taken.payload_bytes != 0)].tolist())
    for at in has_own.nonzero()[0].tolist():
        key = movable_payloads.key_of(writer, keys.pack_id(taken.ids.item(at)))
        (payloads[at],) = writer.get_all(tables.execution_payloads, [key])
    return payloads


def _verify_absence(context: ApplyContext, jobs: Sequence[int]) -> None:
    """Checks that these jobs have no payload. A corrupt page header can hide rows, which no checksum reveals."""
    for packed_job, job_row in job_table.get_many(context.writer, map(keys.pack_id, jobs)):
        if job_row[rows.JOB_PAYLOAD_BYTES] != rows.NO_PAYLOAD:
            raise lmdb.CorruptedError(f"the payload of job {keys.unpack_id(packed_job)} is missing")
