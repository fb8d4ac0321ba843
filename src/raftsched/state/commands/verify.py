"""Applies Verify, which makes every node hash its whole state as of the same log entry.

The nodes then compare their hashes, to detect corruption or divergence.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.state.context import ApplyContext
from raftsched.state.results import VerificationStarted
from raftsched.store import keys
from raftsched.store.meta import meta_keys


def apply_verify(context: ApplyContext, command: command_pb2.Verify) -> VerificationStarted:  # noqa: ARG001
    """Requests the verification and records its time. A background thread does the hashing (node/verification.py)."""
    context.effects.verify = True
    begin_interval(context)
    return VerificationStarted(context.index)


def begin_interval(context: ApplyContext) -> None:
    """Records the current time, from which the leader counts the interval until the next automatic verification."""
    context.writer.put(context.tables.meta, meta_keys.META_UNVERIFIED_SINCE, keys.pack_id(context.now_ms))
