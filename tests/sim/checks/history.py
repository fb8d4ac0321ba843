"""Records how jobs' settings and schedules' ticks change over time, as seen by the first node to apply each command."""

from dataclasses import dataclass, field

from raftsched.internal.v1 import command_pb2
from raftsched.state.context import ApplyContext
from raftsched.state.memory.catalog import Schedule
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table
from raftsched.store.jobs.backfill_rows import backfill_key
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.meta import meta_keys, meta_rows
from raftsched.v1 import calendar_pb2, execution_pb2
from tests.sim.actors.specs import Spec, decoded
from tests.sim.checks.calendars import NEVER_MS, CalendarBook, Table
from tests.sim.world.timeline import Violation

# Request ids are kept for at least this long.
REQUEST_IDS_KEPT_MS = 60_000


Rows = tuple[bytes | None, ...]


@dataclass(frozen=True, slots=True)
class Era:
    """A period in which a job has one schedule. Ticks up to `begin_ms` belong to the previous schedule."""

    begin_ms: int
    spec: Spec


@dataclass(slots=True)
class History:
    """The history of all jobs and executions. Most fields are keyed by job id or execution id."""

    eras: dict[int, list[Era]] = field(default_factory=dict)
    # Jobs whose settings were changed, such as their policies.
    changed: set[int] = field(default_factory=set)
    # The expected payload of each execution that does not override its job's payload.
    payloads: dict[int, str] = field(default_factory=dict)
    # When executions ended, by the replicated clock.
    ended_ms: dict[int, int] = field(default_factory=dict)
    calendars: CalendarBook = field(default_factory=CalendarBook)
    # When each idempotent request changed the state, by the request's subject and id.
    carried_out_ms: dict[tuple[str, str], int] = field(default_factory=dict)
    # For each schedule that uses calendars: the versions of its tick table, oldest first.
    tables: dict[Spec, list[Table]] = field(default_factory=dict)
    replaced: int = 0
    # The new tick tables to which not all jobs have been moved yet.
    _unsure: list[Table] = field(default_factory=list)

    def fired(self, context: ApplyContext, execution: int, row: rows.ExecutionRow) -> None:
        """Records that the new execution must run with its job's current payload."""
        has_its_own = row.flags & rows.OWN_PAYLOAD or row.cause == execution_pb2.EXECUTION_CAUSE_REPLAY
        if not has_its_own:
            payload = context.writer.get(context.tables.payloads, keys.pack_id(row.job)) or b""
            self.payloads[execution] = payload.decode()

    def target_rows(self, context: ApplyContext, command: command_pb2.Command) -> Rows:
        """Returns the rows that the command targets, for comparison before and after.

        For a job, these are the job's row and its payload.
        """
        tables, get, kind = context.tables, context.writer.get, command.WhichOneof("op") or ""
        asked = getattr(command, kind)
        if kind == "put_calendar":
            asked = calendar_pb2.Calendar.FromString(asked.calendar)
        if kind in ("put_calendar", "delete_calendar"):
            return (get(tables.calendars, keys.calendar(asked.namespace, asked.name)),)
        if kind in ("put_limit", "delete_limit"):
            return (get(tables.limits, keys.limit(asked.scope, asked.name)),)
        if kind in ("pause_queue", "resume_queue"):
            return (get(tables.queue_pauses, asked.queue.encode()),)
        if kind in ("ensure", "change_workflow"):
            return tuple(key + value for key, value in context.writer.cursor(tables.declared))
        if kind in ("put_grant", "revoke_grant", "set_access_mode"):
            grants = with_prefix(context.writer, tables.meta, meta_keys.META_GRANT)
            return (get(tables.meta, meta_keys.META_ACCESS_MODE), *(value for _, value in grants))
        if kind == "suppress_jobs":
            # With a request id, this command only records that an apply has ended.
            return ()
        if kind in ("signal_job", "close_circuits"):
            # Neither changes a row that stands for its subject.
            return ()
        if kind == "cancel_backfill":
            return (get(tables.backfills, backfill_key(asked.backfill)),)
        if kind == "cancel_execution":
            return (context.executions.get(keys.pack_id(asked.execution)),)
        number = keys.pack_id(asked.job)
        return job_table.get(context.writer, number), get(tables.payloads, number)

    def updated(self, context: ApplyContext, whole: command_pb2.Command, before: Rows) -> None:
        """Records an UpdateJob command after it was applied or refused."""
        command, after = whole.update_job, self.target_rows(context, whole)
        if after == before or after[0] is None or before[0] is None:
            return
        self.changed.add(command.job)
        settings = command.settings
        if command.changes_payload and (after[1] or b"") != settings.jobs[0].payload:
            raise Violation(f"job {command.job} was to have another payload and has {after[1]!r}")
        if command.changes_schedule and settings.schedules:
            spec = decoded(settings.schedules[0].schedule, settings.jobs[0].due_ms)
            self.eras.setdefault(command.job, []).append(Era(context.now_ms, spec))

    def carried_out(self, context: ApplyContext, once: command_pb2.Once) -> None:
        """Records that a request changed the state. Raises Violation if the same request did so before."""
        request = (once.about, once.key)
        before_ms = self.carried_out_ms.get(request)
        if before_ms is not None and context.now_ms - before_ms < REQUEST_IDS_KEPT_MS:
            raise Violation(f"request {once.key} about {once.about} was carried out twice")
        self.carried_out_ms[request] = context.now_ms

    # --- ticks --------------------------------------------------------------------------------------------------------

    def table_begun(self, context: ApplyContext, schedule: Schedule, rules: meta_rows.TickTableRow) -> None:
        """Records the first tick table of a schedule that was not in use."""
        self._table(schedule, context.now_ms, rules)

    def table_replaced(self, schedule: Schedule, after_ms: int, rules: meta_rows.TickTableRow) -> None:
        """Records that the ticks after `after_ms` have changed. Jobs may still be waiting for the old ticks."""
        table = self._table(schedule, after_ms, rules)
        if table is not None:
            table.unsure_until_ms = NEVER_MS
            self._unsure.append(table)
            self.replaced += 1

    def entry_applied(self, context: ApplyContext) -> None:
        """Ends the period of uncertainty once all jobs have been moved to the new ticks."""
        if self._unsure and context.writer.get(context.tables.meta, meta_keys.META_RESTAMPING) is None:
            for table in self._unsure:
                table.unsure_until_ms = context.now_ms
            self._unsure.clear()

    def ticks(self, spec: Spec, first_ms: int, end_ms: int) -> tuple[list[int], list[int]]:
        """Returns the certain and the possible ticks of the schedule in [first_ms, end_ms).

        A tick is only possible if a calendar changed shortly before it.
        """
        if not spec.calendars:
            return spec.ticks(first_ms, end_ms), []
        tables = self.tables.get(spec, [])
        ticks_ms = [set(spec.ticks(max(first_ms, one.after_ms + 1), end_ms, one.contents)) for one in tables]
        sure, maybe = [], []
        for at_ms in sorted(set().union(*ticks_ms)):
            found = [at_ms in ticks_ms[number] for number in _tables_of(tables, at_ms)]
            if all(found):
                sure.append(at_ms)
            elif any(found):
                maybe.append(at_ms)
        return sure, maybe

    def ticks_ever(self, spec: Spec, first_ms: int, end_ms: int) -> set[int]:
        """Returns the ticks that a backfill may run, under any version of the calendars.

        An interval also extends backwards from its start.
        """
        if not spec.calendars:
            return set(spec.ticks(first_ms, end_ms, both_ways=True))
        all_contents = self.calendars.all_of(spec.calendar_names)
        return {at_ms for contents in all_contents for at_ms in spec.ticks(first_ms, end_ms, contents)}

    def _table(self, schedule: Schedule, after_ms: int, rules: meta_rows.TickTableRow) -> Table | None:
        spec = decoded(schedule.message.SerializeToString(), 0)
        if not spec.calendars:
            return None
        table = Table(after_ms, self.calendars.as_of(spec.calendar_names, rules.calendars_version))
        self.tables.setdefault(spec, []).append(table)
        return table


def _tables_of(tables: list[Table], at_ms: int) -> list[int]:
    """Returns the position of the newest table that covers the instant, and of older tables that jobs may have
    followed.
    """
    found = []
    for number in reversed(range(len(tables))):
        if tables[number].after_ms < at_ms:
            found.append(number)
            if at_ms > tables[number].unsure_until_ms:
                break
    return found
