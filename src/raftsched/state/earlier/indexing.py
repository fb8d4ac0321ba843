"""Migrates the executions that were written at level 1 into the execution index, which searches use.

The migration runs in the leader's periodic Tick commands, each of which indexes a bounded part, newest first. The index
is divided into sections, which are fixed ranges of execution ids.
"""

from raftsched.state.context import ApplyContext
from raftsched.store import keys
from raftsched.store.executions import index as execution_index
from raftsched.store.executions.index import META_UNINDEXED, SECTION_BITS

# The fixed cost of indexing one section, expressed in rows.
_SECTION_COST = 32


def begin_level(context: ApplyContext) -> None:
    _save_position(context, context.executions.newest_until(keys.MAX_ID))


def is_in_progress(context: ApplyContext) -> bool:
    return context.writer.has_rows(context.tables.meta, META_UNINDEXED)


def index_some(context: ApplyContext, limit: int) -> None:
    """Indexes whole sections, until about `limit` rows are done."""
    if not is_in_progress(context):
        return
    newest = execution_index.unindexed_until(context.writer)
    while newest and limit > 0:
        first = max(1, newest >> SECTION_BITS << SECTION_BITS)
        limit -= _SECTION_COST + context.executions.index_range(first, newest + 1 - first)
        newest = context.executions.newest_until(first - 1)
    _save_position(context, newest)


def _save_position(context: ApplyContext, newest: int) -> None:
    if newest:
        context.writer.put(context.tables.meta, META_UNINDEXED, keys.pack_id(newest))
    else:
        context.writer.delete(context.tables.meta, META_UNINDEXED)
