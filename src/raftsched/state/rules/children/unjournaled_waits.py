"""Applies CheckWait under a lease without a journal, and passes any other on to wait_entries.py.

Only earlier releases granted such leases, but one lasts for as long as its session. Only a timeout is then stored as an
outcome.
"""

from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.errors import InvalidField
from raftsched.state.context import ApplyContext
from raftsched.state.results import WaitChecked
from raftsched.state.rules.children import parents, wait_entries, waiting
from raftsched.store.executions import families, journals
from raftsched.store.executions.families import NEVER_MS, Counts
from raftsched.store.writer import has_at_least
from raftsched.v1.child_pb2 import WAIT_OUTCOME_DONE, WAIT_OUTCOME_SUSPEND, WAIT_OUTCOME_TIMED_OUT


def apply_check_wait(context: ApplyContext, command: command_pb2.CheckWait) -> WaitChecked:
    writer, table = context.writer, context.tables.families
    if journals.covers(writer, command.token):
        return wait_entries.apply_check_wait(context, command)
    execution_row = parents.leased_row(context, command.execution, command.token)
    family = parents.family_for(context, command.execution, execution_row)
    wait = waiting.requested(context, command, family)
    if wait.is_for_nothing:
        parents.keep(context, family)
        families.put(writer, family._replace(waits_first=True))
        return WaitChecked(WAIT_OUTCOME_DONE, Counts())
    spawns = waiting.covered(context, family, wait)
    checked = waiting.evaluate(context, family, wait, spawns)
    timeouts = families.own_key(family.id, families.TIMED_OUT)
    if writer.get(table, timeouts + wait.identity) is not None:
        return WaitChecked(WAIT_OUTCOME_TIMED_OUT, checked.children)
    # A handler that starts again passes its earlier waits first. They leave the current wait and its deadline alone.
    if (current := families.wait_of(writer, family)) and current.identity == wait.identity:
        wait = current._replace(token=command.token, after_spawn=wait.after_spawn)
        writer.delete(table, families.wait_key(family))
    elif checked.outcome == WAIT_OUTCOME_SUSPEND and wait.deadline_ms != NEVER_MS:
        _check_may_time_out(context, timeouts)
    if checked.outcome != WAIT_OUTCOME_SUSPEND:
        waiting.show_failures(context, spawns)
        return checked
    parents.keep(context, family)
    if wait.deadline_ms <= context.now_ms:
        writer.put(table, timeouts + wait.identity, b"")
        return WaitChecked(WAIT_OUTCOME_TIMED_OUT, checked.children)
    writer.put(table, families.wait_key(family), wait.pack())
    return checked


def _check_may_time_out(context: ApplyContext, timeouts: bytes) -> None:
    if has_at_least(context.writer, context.tables.families, timeouts, limit := limits.TIMED_OUT_WAITS_MAX):
        raise InvalidField(f"at most {limit:,} waits of an execution can time out", field="timeout", limit=str(limit))
