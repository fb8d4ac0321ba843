"""Splits lanes by namespace for firing, once a worker that is restricted to one namespace has opened a session.

A lane is a FIFO subqueue of ready executions. The ready queue always separates namespaces, but firing distinguishes
their lanes only after the split. The rise to the highest level splits them in any case (commands/set_level.py).
"""

from raftsched.state.context import ApplyContext


def begin(context: ApplyContext) -> None:
    if not context.catalog.by_namespace:
        context.catalog.split_lanes_by_namespace(moves_lanes=True)


def finish(context: ApplyContext) -> None:
    """Nothing has to move. The split has two steps only because both writes are part of the digest."""
    if context.catalog.moves_lanes:
        context.catalog.split_lanes_by_namespace(moves_lanes=False)
