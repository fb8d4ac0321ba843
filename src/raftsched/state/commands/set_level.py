"""Applies SetLevel, which moves the cluster to the next level at the same log entry on every replica.

A level may begin with migrations, each of which continues in bounded slices of later commands.
"""

from collections.abc import Callable

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import InvalidField
from raftsched.model.retention import SizeBudget
from raftsched.state.commands import cancelled_backlog, restamp, sweep, verify
from raftsched.state.commands.named_schedules import rerouting
from raftsched.state.context import ApplyContext
from raftsched.state.earlier import indexing, pause_migration, retirements
from raftsched.state.earlier.paces import migration as pace_migration
from raftsched.state.earlier.scheduler.migration import migrating
from raftsched.state.results import Done
from raftsched.state.rules import search_texts
from raftsched.state.rules.children import journal
from raftsched.state.rules.circuits import of_workers
from raftsched.state.rules.executions import namespace_lanes
from raftsched.state.rules.job_keys import outdating
from raftsched.state.rules.metrics import stored_counts
from raftsched.state.rules.retention import compaction, reindexing
from raftsched.store import keys
from raftsched.store.checksums import migration as checksums
from raftsched.store.executions import dedup_rows
from raftsched.store.formats import check_level, format_of_level
from raftsched.store.meta import eviction_rows, meta_keys

# The most executions that one command moves out of each ready queue of an earlier level.
MIGRATED_AT_ONCE = 2_000
# The most rows that gain their checksums in one command.
CHECKSUMMED_AT_ONCE = 2_000


def apply_set_level(context: ApplyContext, command: command_pb2.SetLevel) -> Done:
    """Raises the level by one; does nothing if the cluster has already reached it.

    Raises InvalidField, having written nothing. Raises OtherFormat, which stops the node, if this release cannot run
    the level.
    """
    if command.level <= context.level:
        return Done()
    if command.level != context.level + 1:
        raise InvalidField(f"must be {context.level + 1}: the level rises one at a time", field="level")
    check_level("the cluster", command.level, command.release)
    checksum_position = context.writer.checksum_position()
    if command.level == levels.STREAKS:
        pace_migration.raise_level(context, command.level)
    else:
        context.raise_level_to(command.level)
    context.writer.put(context.tables.meta, meta_keys.META_FORMAT, keys.pack_small_id(format_of_level(command.level)))
    context.writer.put(context.tables.meta, meta_keys.META_LEVEL_RELEASE, command.release.encode())
    if command.level >= levels.CHECKSUMS:
        # The position's own checksum covers the two rows above, and no view opens without it.
        context.writer.set_checksum_position(checksum_position)
    if command.level == levels.SIZE_BUDGET and (command.budget_bytes or command.budget_percent):
        eviction_rows.put_initial_budget(context.writer, SizeBudget(command.budget_bytes, command.budget_percent))
    for begin in _MIGRATIONS.get(command.level, ()):
        begin(context)
    if command.level >= levels.CHECKSUMS:
        checksums.advance(context.writer, CHECKSUMMED_AT_ONCE)
    return Done()


def begins_cluster(entry: bytes) -> bool:
    """Whether an entry takes an empty state to the lowest level, as the first entry of a new cluster does."""
    commands = map(command_pb2.Command.FromString, command_pb2.Entry.FromString(entry).commands)
    wanted = [*range(levels.FIRST + 1, levels.LOWEST + 1)]
    return [command.set_level.level for command in commands][: len(wanted)] == wanted


def is_migrating(context: ApplyContext) -> bool:
    """Whether `migrate_some` has work."""
    return (
        stored_counts.is_migrating(context)
        or indexing.is_in_progress(context)
        or outdating.is_migrating(context)
        or search_texts.is_migrating(context)
        or context.catalog.moves_lanes
        or bool(migrating(context.ready_queues()))
    )


def migrate_some(context: ApplyContext, limit: int, most_rows: int) -> None:
    """Advances each migration by up to `limit` items. Those that write a row for each item stop at `most_rows`."""
    for advance in (stored_counts.count_some, indexing.index_some, namespace_lanes.move_some, outdating.migrate_some):
        advance(context, min(limit, most_rows))
    search_texts.migrate_some(context, min(limit, most_rows))
    _move_backlog(context, limit)


def lacks_checksums(context: ApplyContext) -> bool:
    return context.level >= levels.CHECKSUMS and not context.writer.has_all_checksums


def add_checksums(context: ApplyContext, limit: int) -> None:
    """Unlike the other migrations, this one takes space. So the leader defers it while a disk is nearly full."""
    if lacks_checksums(context):
        checksums.advance(context.writer, min(limit, CHECKSUMMED_AT_ONCE))


def _move_backlog(context: ApplyContext, limit: int = MIGRATED_AT_ONCE) -> None:
    for ready in migrating(context.ready_queues()):
        ready.migrate(min(limit, MIGRATED_AT_ONCE))


def _begin_level_2(context: ApplyContext) -> None:
    context.feed.begin(kept_after=context.index if context.state.jobs else 0)
    sweep.begin_level(context)
    stored_counts.begin_level(context)
    indexing.begin_level(context)
    dedup_rows.begin_level(context.writer)
    verify.begin_interval(context)
    if context.state.jobs:
        context.writer.put(context.tables.meta, meta_keys.META_LAST_JOB_OF_LEVEL_1, keys.pack_id(context.state.jobs))


def _note_last_execution(context: ApplyContext) -> None:
    if last := context.state.executions:
        context.writer.put(context.tables.meta, meta_keys.META_LAST_EXECUTION_OF_LEVEL_5, keys.pack_id(last))


_MIGRATIONS: dict[int, tuple[Callable[[ApplyContext], None], ...]] = {
    levels.LEVEL_2: (_begin_level_2,),
    levels.LEVEL_3: (retirements.begin_level, pause_migration.begin_level),
    levels.LEVEL_4: (restamp.begin_level, cancelled_backlog.begin_level, reindexing.begin, _move_backlog),
    levels.LEVEL_5: (journal.begin_level, outdating.begin_level, compaction.begin_level),
    levels.LEVEL_6: (search_texts.begin_level, _note_last_execution),
    levels.LEVEL_8: (rerouting.begin_level,),
    levels.LEVEL_9: (of_workers.begin_level,),
}
