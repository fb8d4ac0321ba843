"""Keeps a command that ends several jobs from starting any of them, even if it spans many log entries.

A cancelled upstream counts as skipped. That can meet the rule of a downstream, such as `all_done`, which the same
command is about to end. Such a downstream is *suppressed*: only upstream successes start it, and an unmet rule is not
recorded. From level 3 on.

* An apply suppresses the downstreams that it will replace or prune, before its first change. If the apply is
  interrupted, the next apply that lists such a job replaces or releases it.
* A bulk action goes from the newest job to the oldest, so it reaches downstreams before their upstreams. Ids within a
  workflow have no such order, so the action suppresses the workflow that it is working on.
* A command line that lists its jobs needs no suppression, because cli/jobs/cancel_order.py ends downstreams first.

Ending an execution can also start the next occurrence in a successor's overlap queue, so successors must end first too.
They have higher ids, which orders them correctly for bulk actions and command lines. api/apply/stages.py orders the
prunes of an apply.
"""

from raftsched.model import levels
from raftsched.state.context import ApplyContext
from raftsched.state.rules.dependencies import workflows
from raftsched.state.rules.jobs import bulk_actions
from raftsched.store.jobs import retirement_flags


def is_suppressed(context: ApplyContext, job_key: bytes) -> bool:
    if context.level < levels.LEVEL_3:
        return False
    return retirement_flags.flag_of(
        context.writer, job_key
    ) == retirement_flags.SUPPRESSED or is_suppressed_by_bulk_action(context, job_key)


def is_suppressed_by_bulk_action(context: ApplyContext, job_key: bytes) -> bool:
    running = bulk_actions.running(context.writer.view())
    workflow = workflows.workflow_of(context, job_key) if running else 0
    return bool(workflow) and any(
        bulk_actions.get_action(context.writer, number).suppressed_workflow == workflow for number in running
    )
