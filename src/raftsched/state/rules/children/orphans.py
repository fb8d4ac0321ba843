"""Makes a run count against its job's overlap policy for as long as its tree has orphans.

An *orphan* is an unfinished child whose parent has ended: as a dead letter, by a cancel, or before the child's replay.
Its family is listed under the tree's root (store/executions/orphan_rows.py) until no child is unfinished. That covers
every descendant: an unfinished job is the root, or the child of an unfinished parent, or an orphan.

A handler that is not strict may rely on a wait's timeout to let the next occurrence start. If such a root has waited,
its orphans are not listed, and its journal gets a warning. Those of a cancelled parent are always listed.

Invariant: a job with listed families is tracked (executions/unfinished.py) while its policy limits overlap. So the fast
paths of firing need not know of orphans.
"""

from raftsched.internal.v1.journal_pb2 import StoredJournal
from raftsched.state.context import ApplyContext
from raftsched.state.rules.children.journal import warn
from raftsched.state.rules.executions import unfinished
from raftsched.state.rules.executions.transitions import IS_TERMINAL
from raftsched.state.rules.jobs import operation_queue
from raftsched.state.rules.occurrences import overlap
from raftsched.state.rules.replacement import retirement
from raftsched.store import keys, rows
from raftsched.store.executions import families, journals, orphan_rows
from raftsched.store.executions.families import Family
from raftsched.store.executions.orphan_rows import Root
from raftsched.store.jobs import job_table
from raftsched.v1.child_pb2 import JOURNAL_ENTRY_TYPE_WAIT

# A Fail cannot stop halfway, so it reads at most this many spawns of a parent, and leaves more to `recheck`.
_MOST_SPAWNS_READ = 10
_MAY_OVERLAP = (
    "Children of this run may outlive their parent, and overlap with the job's next run. Cancel them before the parent"
    " fails, or make the handler strict, so that the overlap policy counts them."
)


def on_parent_ended(context: ApplyContext, family: Family, *, is_cancelled: bool = False) -> None:
    """Lists the family if it has unfinished children. Must run before the overlap policy learns of that end."""
    writer = context.writer
    if not family.children:
        return
    if family.spawns <= _MOST_SPAWNS_READ and not _has_unfinished(context, family.id):
        return
    top = family
    while (root := orphan_rows.root_of(writer, top.id)) is None and (siblings := families.range_of(writer, top.job)):
        top = families.get(writer, siblings.family)
    packed_job = keys.pack_id((root or top).job)
    job_row = job_table.get(writer, packed_job)
    if job_row is None or not unfinished.is_limited(context.catalog.profile(job_row[rows.JOB_PROFILE])):
        return
    if root is None:
        if top.is_of_past_round or (journal := journals.of_execution(writer, top.execution)) is None:
            return
        if not is_cancelled and _has_waited_without_strictness(context, journal):
            warn(context, journal, _MAY_OVERLAP)
            return
    for key, value in orphan_rows.rows_of(family.id, root or Root.of(top)).items():
        writer.put(context.tables.families, key, value)
    overlap.track(context, packed_job, job_row)
    families.recheck_later(writer, family.id)


def on_child_replayed(context: ApplyContext, family: Family) -> None:
    parent_row = context.executions.get(keys.pack_id(family.execution))
    if parent_row and parent_row[rows.EXECUTION_STATUS] in IS_TERMINAL:
        on_parent_ended(context, family)


def recheck(context: ApplyContext, family: int) -> None:
    if orphan_rows.root_of(context.writer, family) and not _has_unfinished(context, family):
        unlist(context, family)


def unlist(context: ApplyContext, family: int) -> None:
    """Starts what has waited for the family's orphans. Also call it before the family's rows are deleted."""
    if root := orphan_rows.root_of(context.writer, family):
        context.writer.delete_many(context.tables.families, [*orphan_rows.rows_of(family, root)])
        overlap.continue_if_idle(context, packed_job := keys.pack_id(root.job))
        retirement.start_queued_successors(context, packed_job)
        operation_queue.wake_retirement(context, packed_job)


def _has_unfinished(context: ApplyContext, family: int) -> bool:
    spawns = families.spawns(context.writer, family)
    context.writer.written_rows += len(spawns)
    return any(spawn.unfinished for spawn in spawns)


def _has_waited_without_strictness(context: ApplyContext, journal: StoredJournal) -> bool:
    if journal.HasField("strict") or not journal.length:
        return not journal.strict
    # The waits in rows that earlier releases wrote may have left that field unset.
    return journals.get(context.writer, journal.id, journal.length - 1).entry.type == JOURNAL_ENTRY_TYPE_WAIT
