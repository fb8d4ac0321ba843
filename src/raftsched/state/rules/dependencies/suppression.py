"""Keeps an apply or a bulk action that ends several jobs from starting any of them, even if it spans many log entries.

A cancelled upstream counts as skipped. That can meet the dependency rule, such as `all_done`, of a downstream that is
about to be ended too. Such a downstream is *suppressed*: only upstream successes start it, and it is not recorded as
skipped or UPSTREAM_FAILED if its rule cannot be met.

* An apply suppresses the downstreams that it will replace or prune, before its first change. If the apply is
  interrupted, the next apply that lists such a job replaces it or ends its suppression.
* A bulk action goes from the newest job to the oldest. A downstream is created after its upstreams, so it is reached
  first. The steps of a workflow are created together, in any order, so the action suppresses the workflow that it is
  working on.
* A command line that lists its jobs needs no suppression, because cli/jobs/cancel_order.py ends downstreams first.

A job's successor (the job that has replaced it) must end first too, because it may have an occurrence in its overlap
queue that starts as soon as the old job's execution ends. A successor has the higher id, and bulk actions and command
lines end it first. api/apply/stages.py orders the prunes of an apply.
"""

from raftsched.state.context import ApplyContext
from raftsched.state.rules.dependencies import workflows
from raftsched.state.rules.jobs import bulk_actions
from raftsched.store.jobs import retirement_flags


def is_suppressed(context: ApplyContext, packed_job: bytes) -> bool:
    return retirement_flags.flag_of(
        context.writer, packed_job
    ) == retirement_flags.SUPPRESSED or is_suppressed_by_bulk_action(context, packed_job)


def is_suppressed_by_bulk_action(context: ApplyContext, packed_job: bytes) -> bool:
    running = bulk_actions.running(context.writer.view())
    workflow = workflows.workflow_of(context, packed_job) if running else 0
    return bool(workflow) and any(
        bulk_actions.get_action(context.writer, number).suppressed_workflow == workflow for number in running
    )
