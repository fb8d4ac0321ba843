"""Finds the failures that a cancel must not turn into a skip, which would start a `none_failed` downstream."""

from raftsched.model import levels
from raftsched.model.dag import Rule, Verdict, evaluate_rule
from raftsched.state.context import ApplyContext
from raftsched.store import keys
from raftsched.store.jobs.dependency_rows import Ended, Instance, InstanceState, Wait


def outcome_of_cancelled(context: ApplyContext, packed_job: bytes, instance: bytes = keys.NO_INSTANCE) -> Ended:
    """Returns FAILED if the job's upstreams had ruled out this instance before the job's cancel, and else SKIPPED."""
    writer, table = context.writer, context.tables.waits
    if context.level < levels.LASTING_FAILURES or (value := writer.get(table, packed_job + instance)) is None:
        return Ended.SKIPPED
    own = Instance.unpack(value)
    if own.state != InstanceState.OPEN:
        return Ended.FAILED if own.state == InstanceState.UNMET else Ended.SKIPPED
    # A paused job counts its upstreams' failures, but does not act on them.
    wait = Wait.unpack(writer.get_all(table, [packed_job])[0])
    of_one_offs = writer.get(table, packed_job + keys.NO_INSTANCE) if wait.recurring else None
    common = Instance.unpack(of_one_offs) if of_one_offs else Instance()
    succeeded, failed, skipped = (
        own.succeeded + common.succeeded,
        own.failed + common.failed,
        own.skipped + common.skipped,
    )
    verdict = evaluate_rule(Rule(wait.rule), wait.total, succeeded=succeeded, failed=failed, skipped=skipped)
    return Ended.FAILED if failed and verdict is Verdict.NEVER else Ended.SKIPPED
