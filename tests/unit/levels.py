"""Sets a new store's cluster level without a log entry, so that tests count entries from 1 at every level."""

from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.state.commands.set_level import apply_set_level
from raftsched.state.context import ApplyContext
from raftsched.store.environment import Store


def raise_level(store: Store, level: int = levels.HIGHEST) -> None:
    """Raises the store to `level`. Call it before a Machine is created on the store."""
    context = ApplyContext(store, node_id=0)
    for following in range(context.level + 1, level + 1):
        apply_set_level(context, command_pb2.SetLevel(level=following, release=levels.RELEASE_OF_LEVEL[following]))
    store.commit()
