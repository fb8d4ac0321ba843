"""Applies Evict, which removes the oldest successes before their retention ends.

The state's size differs between nodes, so the leader measures it, and the command only says how much may go
(dispatch/eviction_loop.py). Two cursors run over execution ids. The *front* examines each execution once. The other
cursor revisits what the front had to leave, such as executions that were unfinished. It goes first, since those are
older. Unlike Reclaim, Evict adds no waiters to the expiry index: nothing must be removed once the state fits again.

A command belongs to a stage (model/size_budget.py), and each stage has its own two cursors.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model.size_budget import Stage
from raftsched.state.commands import retention
from raftsched.state.context import ApplyContext
from raftsched.state.results import Evicted
from raftsched.state.rules.retention import compaction
from raftsched.state.rules.retention.eviction import Eviction
from raftsched.store.meta import eviction_rows
from raftsched.store.records import tombstones


def apply_evict(context: ApplyContext, command: command_pb2.Evict) -> Evicted:
    # The repair after a clock rewind reads the history. After an election, the callers that wait for results need as
    # long as the workers to reconnect.
    if context.rewind.phase or context.now_ms < context.state.session_floor_ms:
        return Evicted(0, is_exhausted=False, done=True)
    limit = max(1, min(command.limit, retention.MAX_ROWS))
    before, eviction = retention.count_ever_removed(context), Eviction(context, command, limit)
    tombstones.forget_old(context.writer, context.now_ms, limit, at_least=command.tombstone_pages)
    stage = Stage(command.large_only, command.spares_own_retention)
    front, revisit, until_ms = eviction_rows.progress(context.writer, stage)
    revisit, has_revisited_all = eviction.advance(revisit, front)
    is_exhausted = False
    if has_revisited_all or eviction.removed <= limit // 4:
        front, is_exhausted = eviction.advance(front, context.state.executions + 1)
    until_ms = min(max(until_ms, eviction.latest_fired_ms), context.now_ms)
    row = eviction_rows.EvictionRow(front, 0 if has_revisited_all else revisit, until_ms)
    eviction_rows.put_progress(context.writer, stage, row)
    if eviction.removed and not stage.spares_own_retention:
        eviction_rows.put_own_evicted(context.writer, context.now_ms)
    retention.request_sweep(context, before)
    # The leader's next measurement must show the gain, or it would evict further executions for the same excess.
    context.executions.compact(compaction.SLICE_RECORDS)
    return Evicted(eviction.removed, is_exhausted, is_exhausted and has_revisited_all, eviction.removed_bytes)
