"""Applies RelayCancel, which uses the Raft log as a broadcast channel between nodes.

To cancel a LEASED execution, a node must ask the worker whether the handler has started, but the worker may be
connected only to other nodes. The command carries that question to them, and the response back.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done


def apply_relay_cancel(context: ApplyContext, command: command_pb2.RelayCancel) -> Done:
    """Passes the message to this node as an effect. Writes nothing."""
    context.effects.cancels_relayed.append(command)
    return Done()
