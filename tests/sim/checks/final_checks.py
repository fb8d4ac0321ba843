"""Checks a node's stored state, and accounts for every job at the end of a simulation.

The index checks also run periodically. The accounting runs after the faults have ended and all due work has drained.
"""

from collections import Counter, defaultdict
from collections.abc import Container
from dataclasses import replace

from raftsched.internal.v1.command_pb2 import ScheduleRecord
from raftsched.model.transitions import ExecutionState
from raftsched.state.machine import Machine
from raftsched.store import keys, rows
from raftsched.store.environment import Store
from raftsched.store.executions.table import REMOVED_RESULT, ExecutionReader
from raftsched.store.jobs.retirement_flags import is_retired
from raftsched.store.meta import meta_keys
from raftsched.v1 import execution_pb2, job_pb2
from tests.checker import Report, Run, check
from tests.sim.actors.specs import MINUTE_MS, decoded
from tests.sim.actors.worker_state import encoding_of
from tests.sim.checks import dependencies
from tests.sim.checks.accounting import OVER, Account
from tests.sim.checks.due_times import TRIGGERED_AHEAD_MS, early_ms, late_ms
from tests.sim.checks.history import History
from tests.sim.checks.ledger import Ledger
from tests.sim.world.timeline import Violation
from tests.unit.state.support.machines import Node

_ONE_AT_A_TIME = (
    job_pb2.OVERLAP_POLICY_SKIP,
    job_pb2.OVERLAP_POLICY_QUEUE,
    job_pb2.OVERLAP_POLICY_REPLACE,
)
_LIVE_STATES = (rows.JOB_WAITING, rows.JOB_AWAITING_TICKS, rows.JOB_PAUSED)
_OF_SERIES = (0, execution_pb2.EXECUTION_CAUSE_DEPENDENCY)
_UNFIRED = {rows.JOB_WAITING, rows.JOB_AWAITING_TICKS}


class StateView(Node):
    """Reads and checks a node's state, reusing the `Node` helper of the state machine's unit tests."""

    def __init__(self, machine: Machine, store: Store, history: History | None = None) -> None:
        self.machine = machine
        self.store = store
        self._changed: Container[int] = history.changed if history is not None else ()

    def jobs(self) -> dict[int, rows.JobRow]:
        return {keys.unpack_id(key): rows.JobRow.unpack(value) for key, value in self.table("jobs")}

    def executions(self) -> dict[int, rows.ExecutionRow]:
        return {keys.unpack_id(key): rows.ExecutionRow.unpack(value) for key, value in self.table("executions")}

    def skips(self) -> list[tuple[int, int, rows.SkippedRow]]:
        """Returns the job id, the first skipped time and the row of every skip record."""
        return [(*keys.unpack_pair(key), rows.SkippedRow.unpack(value)) for key, value in self.table("skipped")]

    def waiting(self) -> list[tuple[int, int]]:
        """Returns the job id and scheduled time of every occurrence in an overlap queue."""
        return [
            (keys.unpack_id(key[: keys.ID_BYTES]), rows.WAITING.unpack_from(value)[0])
            for key, value in self.table("extras")
            if key[keys.ID_BYTES] == keys.EXTRA_WAITING
        ]

    def check_indexes(self) -> None:
        """Raises Violation unless every index holds exactly what the rows say."""
        try:
            self.check()
        except AssertionError as error:
            raise Violation(f"the indexes and the rows differ: {error}") from error
        jobs = self.jobs()
        self._check_unfinished(jobs)
        self._check_overlap(jobs)
        self._check_calendars(jobs)
        self._check_ticks(jobs)
        self._check_schedule_records(jobs)
        # A deleted job's history is removed in later steps, together with the auxiliary rows ("extras") about its
        # executions.
        going = {keys.unpack_deadline(key)[2] for key, _ in self.table("deadlines") if key[0] == keys.DELETION}
        extras = {(keys.unpack_id(key[: keys.ID_BYTES]), key[keys.ID_BYTES]) for key, _ in self.table("extras")}
        of_history = (keys.EXTRA_OUT_OF_ORDER, keys.EXTRA_GAP)
        astray = {job for job, kind in extras if job not in going or kind not in of_history} - jobs.keys()
        if astray:
            raise Violation(f"extras of jobs that are not there: {sorted(astray)[:5]}")
        names = Counter(
            row.name for row in jobs.values() if row.name and row.state in (rows.JOB_WAITING, rows.JOB_AWAITING_TICKS)
        )
        if names and max(names.values()) > 1:
            raise Violation(f"two live jobs have the same name: {names}")

    def _check_schedule_records(self, jobs: dict[int, rows.JobRow]) -> None:
        """Checks that only present schedules have records, and that each group's count is that of its records."""
        writer, stored = self.machine._context.writer, Counter[bytes]()
        for key, value in self.table("extras"):
            if key[keys.ID_BYTES] == keys.EXTRA_SCHEDULE_RECORD:
                stored[meta_keys.META_SCHEDULE_GROUP + ScheduleRecord.FromString(value).group] += 1
                row = jobs.get(job := keys.unpack_id(key[: keys.ID_BYTES]))
                if row is None or row.state == rows.JOB_CANCELLED or is_retired(writer, keys.pack_id(job)):
                    raise Violation(f"job {job} is removed, but has the record of a named schedule")
        groups = [(key, value) for key, value in self.table("meta") if key.startswith(meta_keys.META_SCHEDULE_GROUP)]
        if (counted := {key: int.from_bytes(value) for key, value in groups}) != stored:
            raise Violation(f"the groups of named schedules count {counted}, but their records are {stored}")

    def _check_calendars(self, jobs: dict[int, rows.JobRow]) -> None:
        """Checks that every calendar that a live schedule uses exists."""
        there = {key for key, _ in self.table("calendars")}
        catalog = self.machine._context.catalog
        for number in {row.schedule for row in jobs.values() if row.schedule and row.state in _LIVE_STATES}:
            for use in catalog.schedule(keys.pack_small_id(number)).message.calendars:
                if keys.calendar(use.namespace, use.calendar) not in there:
                    raise Violation(f"schedule {number} uses calendar {use.calendar}, which is not there")

    def _check_ticks(self, jobs: dict[int, rows.JobRow]) -> None:
        """Checks that each cron job waits for a tick of its schedule, unless the ticks have just changed."""
        context = self.machine._context
        if context.rewind.phase or any(key == meta_keys.META_RESTAMPING for key, _ in self.table("meta")):
            return
        ticks = {keys.unpack_tick(key) for key, _ in self.table("ticks")}
        crons = {schedule for schedule, _ in ticks}
        for number, row in jobs.items():
            tick = (row.schedule, row.scheduled_for_ms)
            is_to_come = row.state == rows.JOB_WAITING and row.scheduled_for_ms > context.now_ms
            if is_to_come and row.schedule in crons and tick not in ticks:
                raise Violation(f"job {number} waits for {row.scheduled_for_ms}, which is no tick of its schedule")

    def check_tables(self, history: History) -> None:
        """Checks that the coming ticks match the current calendars.

        This is valid only after a while without changes.
        """
        context = self.machine._context
        ticks: defaultdict[int, set[int]] = defaultdict(set)
        for key, _ in self.table("ticks"):
            schedule, tick_ms = keys.unpack_tick(key)
            ticks[schedule].add(tick_ms)
        used = {row.schedule for row in self.jobs().values() if row.schedule and row.state in _LIVE_STATES}
        for number in sorted(used):
            schedule = context.catalog.schedule(keys.pack_small_id(number))
            version, newest = context.ticks.rules.of(number).calendars_version, history.calendars.newest(schedule)
            if version != newest:
                raise Violation(f"schedule {number} has ticks for calendar version {version}, not {newest}")
            until_ms = min(max(ticks[number], default=0), context.now_ms + 10 * MINUTE_MS)
            spec = decoded(schedule.message.SerializeToString(), 0)
            if spec.calendars:
                sure, maybe = history.ticks(spec, context.now_ms + 1, until_ms + 1)
                found = {tick_ms for tick_ms in ticks[number] if context.now_ms < tick_ms <= until_ms}
                if not set(sure) <= found <= {*sure, *maybe}:
                    wrong = sorted(found.symmetric_difference(sure))
                    raise Violation(f"schedule {number} disagrees with its calendars about the ticks {wrong[:3]}")

    def _check_overlap(self, jobs: dict[int, rows.JobRow]) -> None:
        """Checks that a job whose policy forbids overlap has at most one unfinished execution from its schedule."""
        in_progress = Counter(
            row.job for row in self.executions().values() if row.cause in _OF_SERIES and row.status not in OVER
        )
        for number, count in in_progress.items():
            row = jobs.get(number)
            # Several executions may remain from before an update of the policy.
            is_bound = row is not None and number not in self._changed
            if (
                count > 1
                and is_bound
                and row is not None
                and self.machine.profile(row.profile).overlap in _ONE_AT_A_TIME
            ):
                raise Violation(f"{count} occurrences of job {number} are in progress at once")

    def _check_unfinished(self, jobs: dict[int, rows.JobRow]) -> None:
        """Checks that the `unfinished` table lists exactly the unfinished executions of the jobs that need tracking."""
        context = self.machine._context
        kept = {
            number
            for number, row in jobs.items()
            if keys.pack_id(number) in context.tracked
            or context.catalog.profile(keys.pack_small_id(row.profile)).tracks_unfinished
        }
        noted = {keys.unpack_pair(key[: keys.ID_BYTES] + key[-keys.ID_BYTES :]) for key, _ in self.table("unfinished")}
        found = {
            (row.job, number) for number, row in self.executions().items() if row.status not in OVER and row.job in kept
        }
        if noted != found:
            raise Violation(
                f"wrongly listed as unfinished: {sorted(noted - found)[:5]}; missing: {sorted(found - noted)[:5]}"
            )


def is_drained(machine: Machine, store: Store, *, until_ms: int, slack_ms: int) -> bool:
    """Whether all work scheduled before `until_ms` is finished, and nothing is overdue by more than `slack_ms`."""
    view = StateView(machine, store)
    if any(keys.due_ms_of(key) < machine.now_ms - slack_ms for key, _ in view.table("due")):
        return False
    if not machine._context.graph.is_empty:
        return False
    jobs = view.jobs()
    if any(row.state in _UNFIRED and row.scheduled_for_ms < until_ms for row in jobs.values()):
        return False
    if any(jobs[job].state not in rows.PAUSED_STATES and time_ms < until_ms for job, time_ms in view.waiting()):
        return False
    return all(row.status in OVER or row.scheduled_for_ms >= until_ms for row in view.executions().values())


def check_final_state(ledger: Ledger, machine: Machine, store: Store, *, until_ms: int) -> Report:
    """Accounts for everything that was due before `until_ms` on the replicated clock. Raises Violation."""
    view = StateView(machine, store, ledger.history)
    view.check_indexes()
    view.check_tables(ledger.history)
    archive = ledger.archive
    jobs, executions = archive.jobs | view.jobs(), archive.executions | view.executions()
    payloads = {keys.unpack_id(key): value.decode() for key, value in view.table("payloads")} | archive.payloads
    key_of = {job: payloads.get(job, "").partition("/")[0] for job in jobs}
    _check_confirmed(ledger, jobs, executions, key_of)
    _check_runs(ledger, executions)
    _check_results(ledger, view)
    accounts = _accounts(ledger, view, jobs, executions, key_of, until_ms)
    by_key = {account.record.key: account for account in accounts}
    for account in accounts:
        if account.record.upstreams:
            # Accounts are in creation order, so the upstreams' accounts are complete.
            dependencies.expect(account, by_key, all_notified=machine._context.graph.is_empty)
        account.finish()
        account.rerun |= {account.executions[number].scheduled_for_ms for number in account.superseded}
    superseded = set().union(*(account.superseded for account in accounts))
    ran = {(run.key, run.scheduled_for_ms) for run in ledger.runs if run.scheduled_for_ms is not None}
    triggered = {(account.record.key, time_ms) for account in accounts for time_ms in account.off_schedule}
    allowance_ms = 1 << 40
    report = check(
        [account.accepted() for account in accounts],
        [
            _dated(_snoozed_if_spared(run, ledger), by_key.get(run.key), triggered)
            for run in ledger.runs
            if run.key in by_key or run.key not in ledger.jobs
        ],
        allowance_ms=allowance_ms,
        read_ms=machine.now_ms + 2 * allowance_ms,
        completions=[done for done in ledger.completions if done.execution not in superseded],
        skips=[skip for account in accounts for skip in account.all_skips(ran)],
        lost_leases={account.record.key: account.lost_leases for account in accounts},
    )
    if report.findings:
        shown = "\n".join(str(finding) for finding in report.findings[:8])
        raise Violation(f"{len(report.findings)} findings of the checker\n{shown}")
    return report


def _snoozed_if_spared(run: Run, ledger: Ledger) -> Run:
    """A failure that an open breaker has spared repeats its attempt, as a snooze does."""
    return replace(run, snoozed=True) if (run.execution, run.token) in ledger.leases.spared else run


def _dated(run: Run, account: Account | None, triggered: set[tuple[str, int]]) -> Run:
    """Moves the start of a legitimately early run to its scheduled time, so that the checker accepts it.

    A triggered run, or a run with negative jitter, may start early.
    """
    scheduled_for_ms = run.scheduled_for_ms
    if account is None or scheduled_for_ms is None:
        return run
    most_ms = TRIGGERED_AHEAD_MS if (run.key, scheduled_for_ms) in triggered else account.early_ms
    if not scheduled_for_ms - most_ms <= run.started_ms < scheduled_for_ms:
        return run
    cancelled_ms = account.sure_cancelled_ms
    if cancelled_ms is not None and run.started_ms > cancelled_ms:
        raise Violation(f"{run.key} ran for {scheduled_for_ms} from {run.started_ms} on, cancelled at {cancelled_ms}")
    return replace(run, started_ms=scheduled_for_ms)


def _accounts(
    ledger: Ledger,
    view: StateView,
    jobs: dict[int, rows.JobRow],
    executions: dict[int, rows.ExecutionRow],
    key_of: dict[int, str],
    until_ms: int,
) -> list[Account]:
    """Returns an account for every job that a client requested and did not try to delete."""
    of_job: defaultdict[int, dict[int, rows.ExecutionRow]] = defaultdict(dict)
    for number, row in executions.items():
        of_job[row.job][number] = row
    skips: defaultdict[int, list[tuple[int, rows.SkippedRow]]] = defaultdict(list)
    for job, first, skipped in [*ledger.archive.skips, *view.skips()]:
        skips[job].append((first, skipped))
    waiting: defaultdict[int, list[int]] = defaultdict(list)
    for job, time_ms in view.waiting():
        waiting[job].append(time_ms)
    job_of = {key: job for job, key in key_of.items()}
    found = []
    for record in ledger.jobs.values():
        if record.is_delete_asked:
            # The job and its history may be gone.
            continue
        job = job_of.get(record.key, 0)
        found.append(
            Account(
                record,
                jobs.get(job),
                of_job[job],
                skips[job],
                waiting[job],
                until_ms,
                view.machine.now_ms,
                ledger.cancels_asked,
                ledger.archive,
                ledger.history,
                ledger.history.eras.get(job, []),
                early_ms(ledger, record, job_of),
                late_ms(record, job),
            )
        )
    return found


def _check_confirmed(
    ledger: Ledger,
    jobs: dict[int, rows.JobRow],
    executions: dict[int, rows.ExecutionRow],
    key_of: dict[int, str],
) -> None:
    """Checks that every confirmed change is in the final state."""
    deleted = {record.key for record in ledger.jobs.values() if record.is_delete_asked}
    for record in ledger.jobs.values():
        if record.is_deleted and record.job_id in jobs.keys() - ledger.archive.jobs.keys():
            raise Violation(f"job {record.job_id} was deleted and is there")
        if record.is_delete_asked:
            continue
        if record.job_id and key_of.get(record.job_id) != record.key:
            raise Violation(f"job {record.job_id} ({record.key}) was confirmed and is not there")
        if record.cancel_confirmed_ms is not None and jobs[record.job_id].state != rows.JOB_CANCELLED:
            raise Violation(f"the cancel of job {record.job_id} was confirmed and is not there")
    counts = Counter(key for key in key_of.values())
    twice = [key for key, count in counts.items() if count > 1]
    if twice:
        raise Violation(f"created twice: {twice[:5]}")
    for done in ledger.completions:
        if done.key in deleted:
            continue
        row = executions.get(done.execution)
        if row is None or row.status != ExecutionState.SUCCEEDED or row.token != done.token:
            raise Violation(f"the completion of execution {done.execution} was confirmed and is not there: {row}")
    removed = {run.execution for run in ledger.runs if run.key in deleted}
    for execution, token in ledger.failures:
        if execution in removed or (execution, token) in ledger.refused or (execution, token) in ledger.leases.spared:
            continue
        row = executions.get(execution)
        # An execution with a requested cancel ends as cancelled, without counting the failure.
        is_cancelled = row is not None and row.status == ExecutionState.CANCELLED and execution in ledger.cancels_asked
        if row is None or not (row.failures or is_cancelled):
            raise Violation(f"the failure of execution {execution} was confirmed and is not there: {row}")
    for old, new in ledger.replays.items():
        if old in removed:
            continue
        if executions[old].replayed_as != new or new not in executions:
            raise Violation(f"dead letter {old} was replayed as {new}, and is not")
    for execution, at_once in ledger.cancels_confirmed.items():
        if execution in removed:
            continue
        status = executions[execution].status
        if status != ExecutionState.CANCELLED and (at_once or status != ExecutionState.SUCCEEDED):
            raise Violation(f"the cancel of execution {execution} was confirmed, and it is {status}")


def _check_results(ledger: Ledger, view: StateView) -> None:
    """Checks that each result stays with its execution unless it is evicted, and equals the value that was read."""
    kept: dict[int, str] = {}
    for execution in view.executions():
        stored = ExecutionReader(view.machine.view()).result(keys.pack_id(execution))
        if stored == REMOVED_RESULT:
            ledger.archive.check_removed_result(execution, ledger.results.get(execution))
            continue
        # Workers state no encoding for an empty result.
        if stored and stored[0] != (encoding_of(execution) if stored[1:] else 0):
            raise Violation(f"the result of execution {execution} has the wrong encoding {stored[0]}")
        kept[execution] = stored[1:].decode()
    for execution in kept:
        confirmed = ledger.results.get(execution)
        if confirmed is not None and kept.get(execution, "") != confirmed:
            raise Violation(f"execution {execution} has the result {kept.get(execution)!r}, not {confirmed!r}")
    for execution, read in ledger.results_read.items():
        if ledger.results.get(execution, read) != read:
            raise Violation(f"execution {execution} was read as {read!r}, not {ledger.results[execution]!r}")


def _check_runs(ledger: Ledger, executions: dict[int, rows.ExecutionRow]) -> None:
    """Checks that attempts had the right payload, and respected non-retryable errors and requested delays."""
    expected = {
        trigger.execution: trigger.payload
        for record in ledger.jobs.values()
        for trigger in record.triggers.values()
        if trigger.execution and trigger.payload
    }
    # A trigger that waited in an overlap queue returned no execution id, so only its payload identifies it.
    own = {trigger.payload for record in ledger.jobs.values() for trigger in record.triggers.values()}
    for execution, payload in ledger.history.payloads.items():
        if ledger.payloads.get(execution) not in own:
            expected.setdefault(execution, payload)
    for execution, payload in ledger.payloads.items():
        # A replay runs with the payload of the dead letter.
        if expected.get(execution, payload) != payload:
            raise Violation(f"execution {execution} ran with the payload {payload}, not {expected[execution]}")
    runs_of: defaultdict[int, list[Run]] = defaultdict(list)
    for run in ledger.runs:
        if run.execution is not None:
            runs_of[run.execution].append(run)
        handler = ledger.jobs[run.key].handler if run.key in ledger.jobs else ""
        if (
            handler == "fussy"
            and run.attempt is not None
            and run.attempt > 1
            and run.execution in executions
            and not executions[run.execution].lost_leases
        ):
            raise Violation(f"{run.key} was tried again after an error that is not retried: attempt {run.attempt}")
    for (execution, token), not_before_ms in ledger.not_before_ms.items():
        for run in runs_of[execution] if execution not in ledger.retries_asked else ():
            if run.token is not None and run.token > token and run.started_ms < not_before_ms:
                raise Violation(f"execution {execution} had to wait until {not_before_ms}, and ran at {run.started_ms}")
