"""RelayCancel: carries the question of a cancel to the nodes that reach the worker, and its answer back."""

from raftsched.internal.v1 import command_pb2
from raftsched.state.context import ApplyContext
from raftsched.state.results import Done


def apply_relay_cancel(context: ApplyContext, command: command_pb2.RelayCancel) -> Done:
    """Writes nothing."""
    context.effects.cancels_relayed.append(command)
    return Done()
