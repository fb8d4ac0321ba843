"""Carries the replay of a dead letter over to its parent's counts, and to its own family."""

from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows
from raftsched.store.executions import families, family_walks
from raftsched.store.executions.family_walks import Action, Walk


def on_replayed(context: ApplyContext, dead_letter: rows.ExecutionRow, execution: int, replay: int) -> None:
    """Updates the families after a dead letter was replayed.

    If it is a child, its parent counts it as unfinished again. If it is a parent, the new execution takes over its
    family, and the children that are dead letters are replayed too.
    """
    writer = context.writer
    if siblings := families.range_of(writer, dead_letter.job):
        families.count_replay(writer, siblings, dead_letter.job)
    if family := families.of_execution(writer, execution):
        families.put(writer, family._replace(execution=replay, replaying=True))
        writer.put(writer.tables.families, families.key_of(families.BY_EXECUTION, replay), keys.pack_id(family.id))
        timed_out = families.scan(writer, families.own_key(family.id, families.TIMED_OUT))
        writer.delete_many(writer.tables.families, [key for key, _ in timed_out])
        family_walks.begin(writer, context.index, Walk(Action.REPLAY, family.id))
