"""Applies the leader's changes to the cluster itself: the start of its term, the members, and the shard owners."""

from raftsched.internal.v1 import command_pb2
from raftsched.model import circuit_settings, limits
from raftsched.model.errors import InvalidField
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done
from raftsched.store import keys
from raftsched.store.meta import meta_keys, meta_rows


def apply_leader_started(context: ApplyContext, command: command_pb2.LeaderStarted) -> Done:
    """Starts a grace period in which no worker's session expires, so that workers can reconnect.

    Also adopts the leader's numbers for circuits. Raises InvalidField.
    """
    if not 0 <= command.session_grace_ms <= limits.HOUR_MS:
        raise InvalidField(f"must be 0–{limits.HOUR_MS:,} ms", field="session_grace_ms")
    if command.HasField("circuit_settings") and command.circuit_settings != context.circuit_settings:
        circuit_settings.check(command.circuit_settings)
        stored = command.circuit_settings.SerializeToString(deterministic=True)
        context.writer.put(context.tables.meta, meta_keys.META_CIRCUIT_SETTINGS, stored)
        context.circuit_settings = command_pb2.CircuitSettings.FromString(stored)
    floor_ms = context.now_ms + command.session_grace_ms
    context.state.session_floor_ms = max(context.state.session_floor_ms, floor_ms)
    context.writer.put(context.tables.meta, meta_keys.META_LEADER_STARTED, keys.pack_id(context.now_ms))
    return Done()


def apply_membership(context: ApplyContext, content: bytes) -> None:
    """Stores the Raft membership in the state, so that it survives log compaction and is part of snapshots."""
    context.membership = context.index, content
    context.writer.put(
        context.tables.meta, meta_keys.META_MEMBERSHIP, meta_rows.pack_membership(context.index, content)
    )


def apply_assign_shards(context: ApplyContext, command: command_pb2.AssignShards) -> Done:
    """Stores which node fires each shard of the due index. Raises InvalidField."""
    if len(command.owners) != keys.SHARDS:
        raise InvalidField(f"must name one node for each of the {keys.SHARDS} shards", field="owners")
    owners = tuple(command.owners)
    if owners != context.shard_owners:
        context.shard_owners = owners
        context.writer.put(context.tables.meta, meta_keys.META_SHARD_OWNERS, meta_rows.SHARD_OWNERS.pack(*owners))
    return Done()
