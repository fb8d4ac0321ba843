"""A command that ends several jobs starts none of them, even if it takes many entries. From level 3 on.

An ended job counts as skipped, which may meet the rule of a follower whose own turn is still to come. That follower is
held: only successes start it, and its rule is not given up.

* An apply holds the followers that it will replace or prune, before its first change. If it is interrupted, the
  next apply that lists such a follower replaces or releases it.
* A bulk action goes from the newest job to the oldest, so it meets followers first, except within a workflow. It holds
  the workflow that it is in the middle of.

A command line that lists its jobs needs no hold: cli/jobs/cancel_order.py ends the followers first.

The end of a run also starts the next tick of an heir's overlap queue (occurrences/predecessor_runs.py), so heirs end first. They
are newer, which serves bulk actions and command lines. api/apply/stages.py orders the prunes of an apply.
"""

from raftsched.model import levels
from raftsched.state.context import ApplyContext
from raftsched.state.rules.jobs import bulk_actions
from raftsched.store import keys
from raftsched.store.jobs import retirement_flags


def is_suppressed(context: ApplyContext, job_key: bytes) -> bool:
    if context.level < levels.LEVEL_3:
        return False
    return retirement_flags.flag_of(
        context.writer, job_key
    ) == retirement_flags.SUPPRESSED or is_suppressed_by_bulk_action(context, job_key)


def is_suppressed_by_bulk_action(context: ApplyContext, job_key: bytes) -> bool:
    running = bulk_actions.running(context.writer.view())
    workflow = workflow_of(context, job_key) if running else 0
    return bool(workflow) and any(
        bulk_actions.get_action(context.writer, number).held_workflow == workflow for number in running
    )


def workflow_of(context: ApplyContext, job_key: bytes) -> int:
    """0 for a job outside any workflow."""
    return int.from_bytes(context.writer.get(context.tables.extras, keys.extra(job_key, keys.EXTRA_WORKFLOW)) or b"")
