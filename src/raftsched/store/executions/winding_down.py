"""The rows in the table `families` that say which cancelled executions are winding down.

A cancelled execution *winds down* until its handlers have stopped, its children have ended and wound down, and its
cleanups have ended. So does a child that had ended before the cancel reached it, and a dead letter whose replay must
wait for what it has left running. state/rules/children/cleanups.py has the rules.

    WINDING_DOWN, execution u64 -> Owners
    OWN, the parent's family u64, WINDING_CHILD, execution u64 -> empty
    OWN, the parent's family u64, CLEANING_CHILD, execution u64 -> empty: it winds down, and its tree may yet clean up
    OWN, family u64, REMOVAL -> empty: the family is to be removed once it and its children have wound down

Invariant: a child has both of the first two rows, or neither. They outlast the rows of the execution and its job.
"""

from typing import NamedTuple

from raftsched.store import id_columns, keys
from raftsched.store.environment import Reads
from raftsched.store.executions import families, family_walks
from raftsched.store.executions.families import CLEANING_CHILD, WINDING_CHILD, WINDING_DOWN, Family, key_of, own_key
from raftsched.store.writer import Writer


class Owners(NamedTuple):
    """The execution's own family, and the one that waits for it: its parent's or its replay's. 0 stands for none."""

    family: int
    parent: int


def begin(writer: Writer, execution: int, owners: Owners) -> None:
    """An execution that is winding down already keeps the family that waits for it."""
    if earlier := owners_of(writer, execution):
        owners = Owners(owners.family or earlier.family, earlier.parent)
    writer.put(writer.tables.families, key_of(WINDING_DOWN, execution), id_columns.pack_ids(owners))
    if owners.family:
        families.recheck_later(writer, owners.family)
    if owners.parent:
        writer.put(writer.tables.families, key_of(own_key(owners.parent, WINDING_CHILD), execution), b"")
    update_cleaning(writer, execution, owners)


def owners_of(reader: Reads, execution: int) -> Owners | None:
    """Returns None unless the execution is winding down."""
    value = reader.get(reader.tables.families, key_of(WINDING_DOWN, execution))
    return Owners(*keys.unpack_pair(value)) if value else None


def end(writer: Writer, execution: int, owners: Owners) -> None:
    writer.delete(writer.tables.families, key_of(WINDING_DOWN, execution))
    if owners.parent:
        writer.delete(writer.tables.families, key_of(own_key(owners.parent, WINDING_CHILD), execution))
        families.recheck_later(writer, owners.parent)


def on_handlers_stopped(writer: Writer, execution: int) -> None:
    """Call when the last stopping handler of an execution has ended."""
    if (owners := owners_of(writer, execution)) and owners.family:
        families.recheck_later(writer, owners.family)
    elif owners:
        end(writer, execution, owners)


def first_child(reader: Reads, family: int, *, with_cleanups: bool = False) -> int:
    """Returns the execution of a child that is winding down, or 0."""
    prefix = own_key(family, CLEANING_CHILD if with_cleanups else WINDING_CHILD)
    return keys.unpack_id(next(families.scan_keys(reader, prefix), bytes(8))[-keys.ID_BYTES :])


def update_cleaning(writer: Writer, execution: int, owners: Owners) -> None:
    """Tells the waiting family whether the execution's tree has cleanups left. A cancel's walk may yet find some."""
    if not (owners.family and owners.parent):
        return
    sealed = families.cleanup_spawn(writer, families.get(writer, owners.family))
    is_cleaning = bool(
        (sealed and sealed.unfinished)
        or first_child(writer, owners.family, with_cleanups=True)
        or family_walks.exists(writer, family_walks.Action.CANCEL, owners.family)
    )
    table, key = writer.tables.families, key_of(own_key(owners.parent, CLEANING_CHILD), execution)
    if is_cleaning != (writer.get(table, key) is not None):
        families.recheck_later(writer, owners.parent)
        if is_cleaning:
            writer.put(table, key, b"")
        else:
            writer.delete(table, key)


def defers_removal(writer: Writer, family: Family) -> bool:
    """Whether the family must stay for now. If so, `takes_removal` later returns True once."""
    if is_needed := bool(owners_of(writer, family.execution) or first_child(writer, family.id)):
        writer.put(writer.tables.families, own_key(family.id, families.REMOVAL), b"")
    return is_needed


def takes_removal(writer: Writer, family: int) -> bool:
    return writer.delete(writer.tables.families, own_key(family, families.REMOVAL))
