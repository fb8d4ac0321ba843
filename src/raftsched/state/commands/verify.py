"""Verify: marks an entry as the one as of which every node hashes its whole state."""

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.context import ApplyContext
from raftsched.state.results import VerificationStarted
from raftsched.store import keys
from raftsched.store.meta import meta_keys


def apply_verify(context: ApplyContext, command: command_pb2.Verify) -> VerificationStarted:  # noqa: ARG001
    """Only notes the time: the reading happens beside the core thread, see node/verification.py."""
    context.effects.verify = True
    if context.level >= levels.LEVEL_2:
        begin_interval(context)
    return VerificationStarted(context.index)


def begin_interval(context: ApplyContext) -> None:
    """Starts the interval after which the leader has the cluster verified."""
    context.writer.put(context.tables.meta, meta_keys.META_UNVERIFIED_SINCE, keys.pack_id(context.now_ms))
