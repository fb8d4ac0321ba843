"""Finds the family of an execution, or begins one."""

from raftsched.model.errors import InvalidField, LeaseOver
from raftsched.model.transitions import ExecutionState
from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows
from raftsched.store.executions import families
from raftsched.store.executions.batch import ExecutionBatch
from raftsched.store.executions.families import Family, Spawn


def leased_row(context: ApplyContext, execution: int, token: int) -> bytes:
    """Returns the execution's row. Raises LeaseOver unless it is leased under this token."""
    execution_row = context.executions.get(keys.pack_id(execution))
    if execution_row is None or not is_leased(execution_row, token):
        raise LeaseOver(execution_id=str(execution))
    return execution_row


def is_leased(execution_row: bytes, token: int) -> bool:
    is_out = execution_row[rows.EXECUTION_STATUS] in (ExecutionState.LEASED, ExecutionState.RUNNING)
    return is_out and execution_row[rows.EXECUTION_TOKEN] == keys.pack_id(token)


def spawn_of(context: ApplyContext, execution: int, number: int, *, field: str) -> Spawn:
    """Returns one of the execution's spawns. Raises InvalidField."""
    family = families.of_execution(context.writer, execution)
    if family is None or not 1 <= number <= family.spawns:
        raise InvalidField("is not the number of one of this execution's spawns", field=field)
    return families.get_spawn(context.writer, family.id, number)


def family_for(context: ApplyContext, execution: int, execution_row: bytes) -> Family:
    """Returns the execution's family. Only `keep` stores a new one, so a refused command leaves none behind."""
    if family := families.of_execution(context.writer, execution):
        return family
    job = keys.unpack_id(execution_row[rows.EXECUTION_JOB])
    siblings = families.range_of(context.writer, job)
    return Family(execution, job, execution, families.get(context.writer, siblings.family).depth + 1 if siblings else 0)


def keep(context: ApplyContext, family: Family) -> None:
    """Stores the family if it is new."""
    writer, table = context.writer, context.tables.families
    if families.find(writer, family.id) is None:
        families.put(writer, family)
        writer.put(table, families.key_of(families.BY_EXECUTION, family.execution), keys.pack_id(family.id))
        writer.put(table, families.key_of(families.BY_JOB, family.job, family.id), b"")


def among(context: ApplyContext, batch: ExecutionBatch) -> list[Family]:
    """Returns the families of those executions that have one."""
    if not context.writer.has_rows(context.tables.families):
        return []
    return [family for _, family in families.among_executions(context.writer, batch.ids.tolist())]
