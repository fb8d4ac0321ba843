"""Applies SetLevel, which moves the cluster to the next level at the same log entry on every replica.

An empty store is at the first level, and a new cluster's first entry takes it through all others. Nodes of the previous
release apply that entry too, so it makes the same writes here, in the same order and under the same hash function.
"""

import hashlib
from collections.abc import Callable

from google.protobuf.message import DecodeError

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.errors import InvalidField, Unsettled
from raftsched.model.retention import SizeBudget
from raftsched.state.commands import put_limit, verify
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done
from raftsched.state.rules.circuits import of_workers
from raftsched.state.rules.executions import standings
from raftsched.store import keys
from raftsched.store.checksums import coverage, new_store
from raftsched.store.executions import journals
from raftsched.store.formats import check_level, format_of_level
from raftsched.store.meta import eviction_rows, meta_keys

# The level whose SetLevel carries a new cluster's size budget.
LEVEL_WITH_BUDGET = 5


def begin_cluster(context: ApplyContext, entry: bytes) -> None:
    """Prepares an empty state for its first entry. Raises Unsettled if that leaves it below the lowest level."""
    wanted = [*range(levels.FIRST + 1, levels.LOWEST + 1)]
    try:
        commands = command_pb2.Entry.FromString(entry).commands[: len(wanted)]
        found = [command_pb2.Command.FromString(command).set_level.level for command in commands]
    except DecodeError:
        found = []
    if found != wanted:
        raise Unsettled(levels.FIRST)
    context.writer.use_hash_once(hashlib.sha256())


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
    writer = context.writer
    checksum_position = writer.checksum_position()
    context.level = command.level
    writer.put(context.tables.meta, meta_keys.META_FORMAT, keys.pack_small_id(format_of_level(command.level)))
    writer.put(context.tables.meta, meta_keys.META_LEVEL_RELEASE, command.release.encode())
    if command.level >= coverage.FIRST_LEVEL:
        # The position's own checksum covers the two rows above, and no view opens without it.
        writer.set_checksum_position(checksum_position)
    if begin := _BEGINNINGS.get(command.level):
        begin(context, command)
    return Done()


def _begin_feed(context: ApplyContext, _command: command_pb2.SetLevel) -> None:
    context.feed.begin()
    context.catalog.marks.set_swept()
    verify.begin_interval(context)


def _begin_journals(context: ApplyContext, command: command_pb2.SetLevel) -> None:
    if command.budget_bytes or command.budget_percent:
        eviction_rows.put_initial_budget(context.writer, SizeBudget(command.budget_bytes, command.budget_percent))
    journals.put_start(context.writer, journals.Start(context.token, 0))


def _begin_checksums(context: ApplyContext, _command: command_pb2.SetLevel) -> None:
    new_store.add_checksums(context.writer)


def _begin_standings_and_inherited_limits(context: ApplyContext, _command: command_pb2.SetLevel) -> None:
    of_workers.begin_level(context)
    standings.begin_level(context)
    put_limit.pass_default_on(context)
    context.catalog.split_lanes_by_namespace(moves_lanes=False)


# What the rise to a level writes, besides the format. Up to the lowest level, the store is new.
_BEGINNINGS: dict[int, Callable[[ApplyContext, command_pb2.SetLevel], None]] = {
    2: _begin_feed,
    LEVEL_WITH_BUDGET: _begin_journals,
    coverage.FIRST_LEVEL: _begin_checksums,
    levels.LEVEL_9: _begin_standings_and_inherited_limits,
}
