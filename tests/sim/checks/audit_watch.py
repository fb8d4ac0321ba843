"""Checks the audit trail: each call that changes a job appears once in that job's trail, with its caller."""

from collections.abc import Iterator
from contextlib import contextmanager

from raftsched.internal.v1 import command_pb2
from raftsched.state.context import ApplyContext
from raftsched.state.queries.audit import RecordFilter, list_records
from raftsched.store import keys
from raftsched.store.jobs import job_table
from tests.sim.world.timeline import Violation

CALLER = "simulated client"


class AuditWatch:
    """Wraps the first application of each audited command. Raises Violation."""

    def __init__(self) -> None:
        self._recorded: set[tuple[int, int]] = set()

    @contextmanager
    def applying(self, context: ApplyContext, command: command_pb2.Command) -> Iterator[None]:
        name = command.WhichOneof("op") or ""
        job = getattr(command, name).job if name.endswith("_job") else 0
        job_row = job_table.get(context.writer, keys.pack_id(job))
        newest, records = context.state.jobs, _count(context)
        yield
        added, proposal = _count(context) - records, (command.origin, command.request)
        if proposal in self._recorded:
            if added:
                raise Violation(f"{name} is audited twice")
            return
        if added:
            self._recorded.add(proposal)
        changed = [newest + 1, context.state.jobs] if context.state.jobs > newest else []
        if job_table.get(context.writer, keys.pack_id(job)) != job_row:
            changed.append(job)
        for one in changed:
            found = list_records(context.writer.view(), RecordFilter(job=one), limit=1).records
            if [(record.time.ToMilliseconds(), record.caller.name) for record in found] != [(context.now_ms, CALLER)]:
                raise Violation(f"{name} has changed job {one}, whose newest audit record is {found}")


def _count(context: ApplyContext) -> int:
    return context.writer.entries(context.tables.audit) + context.writer.entries(context.tables.audit_creates)
