"""Applies SetLevel, which moves the cluster to the next level at the same log entry on every replica."""

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import InvalidField
from raftsched.state.commands import cancelled_backlog, pause_migration, restamp, sweep, verify
from raftsched.state.context import ApplyContext
from raftsched.state.earlier import retirements
from raftsched.state.results import Done
from raftsched.state.rules.executions import indexing, readiness
from raftsched.state.rules.metrics import stored_counts
from raftsched.state.rules.retention import reindexing
from raftsched.store import keys
from raftsched.store.executions import dedup_rows
from raftsched.store.formats import check_level, format_of_level
from raftsched.store.meta import meta_keys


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
    context.raise_level_to(command.level)
    context.writer.put(context.tables.meta, meta_keys.META_FORMAT, keys.pack_small_id(format_of_level(command.level)))
    context.writer.put(context.tables.meta, meta_keys.META_LEVEL_RELEASE, command.release.encode())
    if command.level == levels.LEVEL_2:
        _begin_level_2(context)
    elif command.level == levels.LEVEL_3:
        retirements.begin_level(context)
        pause_migration.begin_level(context)
    elif command.level == levels.LEVEL_4:
        restamp.begin_level(context)
        cancelled_backlog.begin_level(context)
        reindexing.begin(context)
        readiness.migrate_some(context)
    return Done()


def _begin_level_2(context: ApplyContext) -> None:
    """Starts the migrations of level 2. Each continues in bounded slices of later commands."""
    context.feed.begin(kept_after=context.index if context.state.jobs else 0)
    sweep.begin_level(context)
    stored_counts.begin_level(context)
    indexing.begin_level(context)
    dedup_rows.begin_level(context.writer)
    verify.begin_interval(context)
    if context.state.jobs:
        context.writer.put(context.tables.meta, meta_keys.META_LAST_JOB_OF_LEVEL_1, keys.pack_id(context.state.jobs))
