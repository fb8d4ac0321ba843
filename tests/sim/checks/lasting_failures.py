"""Checks that the cancel of an UPSTREAM_FAILED one-off starts no `none_failed` downstream."""

from raftsched.model.dag import Rule
from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table
from raftsched.store.jobs.dependency_rows import Instance, InstanceState, Wait, upstreams_of
from raftsched.v1 import execution_pb2
from tests.sim.world.timeline import Violation


class FailureWatch:
    """Checks every new execution. Raises Violation."""

    def began(self, context: ApplyContext, row: rows.ExecutionRow) -> None:
        writer, table = context.writer, context.tables.waits
        wait = writer.get(table, keys.pack_id(row.job))
        if (
            not wait
            or row.cause != execution_pb2.EXECUTION_CAUSE_DEPENDENCY
            or Wait.unpack(wait).rule != Rule.NONE_FAILED
        ):
            return
        for upstream, job_row in job_table.get_many(writer, upstreams_of(wait)):
            instance, job = writer.get(table, upstream + keys.NO_INSTANCE), keys.unpack_id(upstream)
            is_unmet = instance and Instance.unpack(instance).state == InstanceState.UNMET
            if is_unmet and job_row[rows.JOB_LAST_EXECUTION] == keys.NO_EXECUTION:
                raise Violation(f"job {row.job} has the rule none_failed, and began although job {job} could not run")
