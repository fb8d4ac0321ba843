"""The leader's search for jobs that breach a timed alert rule, such as "runs too long" or "never started".

A full scan checks every job that a rule covers once, and sets a timer for the earliest time at which the job can breach
a rule. After that, a job is checked again when its timer expires, or when it appears in the change feed, the stored
list of the jobs that each log entry has changed. Each poll does a bounded amount of work. Beyond MAX_TIMERS timers or
MAX_CHANGED changed jobs, some are dropped, and another full scan is scheduled in their place.
"""

import heapq
import math
from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from raftsched.internal.v1.alerting_pb2 import ReportAlerts
from raftsched.model import alerts
from raftsched.model.errors import FeedPositionLost
from raftsched.state.machine import Machine
from raftsched.state.memory.alerts import Rule, RuleGroup, rules_of_job
from raftsched.state.queries.feed import rows_after
from raftsched.state.queries.overdue import OverdueSearch, Since
from raftsched.state.queries.rule_coverage import RuleCoverage
from raftsched.store import id_columns, keys, rows
from raftsched.store.jobs import job_table
from raftsched.store.jobs import names as job_names
from raftsched.store.records import feed_rows
from raftsched.v1.alert_pb2 import ALERT_KIND_RUNS_TOO_LONG

# The work budget per poll, for each of the three sources of jobs: timers, changes and the full scan. One unit is the
# check of a job that no rule covers, which takes about 2 µs. The next two constants are the units for each execution
# that is read, and for each rule that is checked.
WORK_PER_POLL = 600
_EXECUTION_WORK = 4
_SEARCH_WORK = 10
_COST_PER_WORK = 2
_FEED_BYTES_PER_POLL = 16 << 10
MAX_CHANGED = 20_000
MAX_TIMERS = 50_000


class _Timer(NamedTuple):
    at_ms: int
    # For each kind of rule: the time from which the last check counted the rule's threshold. The next check falls back
    # on it if the execution concerned is too old to be found again.
    known: dict[int, Since | None]


class JobWatch:
    """The state of the search. It is only in memory, and only the core thread uses it.

    `AlertLoop` replaces it for each new term, rewind of the replicated clock, and change of the timed rules.
    """

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._book = machine.alerts
        # The log index up to which the change feed has been read.
        self._position = machine.applied_index
        # The keys of the jobs to check again, as an ordered set.
        self._changed: dict[bytes, None] = {}
        self._timers: dict[bytes, _Timer] = {}
        # The timers as a heap of (time, packed job id). An item is stale unless `_timers` has the same time for that
        # job.
        self._heap: list[tuple[int, bytes]] = []
        # The remaining jobs of the full scan in progress, and the time for the next full scan.
        self._scan: Iterator[bytes | int] | None = None
        self._next_scan_ms: float = 0
        # A cache for one poll: the timed rules that may apply to each profile (the settings that jobs share).
        self._groups: dict[bytes, list[RuleGroup]] = {}

    def poll(self, now_ms: int, report: ReportAlerts) -> bool:
        """Checks some jobs, and adds the alerts to raise and to resolve to `report`. Returns whether work is left."""
        self._groups.clear()
        is_busy = self._read_feed()
        if self._scan is None and now_ms >= self._next_scan_ms:
            self._scan, self._next_scan_ms = self._watched_jobs(), math.inf
        is_busy |= self._check_some(self._due_jobs(now_ms), now_ms, report)
        is_busy |= self._check_some(self._changed_jobs(), now_ms, report)
        if self._scan is not None and not self._check_some(self._scan, now_ms, report):
            self._scan = None
        # The report may be lost or rejected, so its jobs are checked again in the next poll.
        for alert in [*report.raised, *(self._book.open[number] for number in report.resolved)]:
            self._changed[keys.pack_id(alert.job_id)] = None
        return is_busy or self._scan is not None or bool(self._changed)

    def _read_feed(self) -> bool:
        """Collects changed jobs from the change feed. Returns whether it stopped before the end of the feed."""
        bytes_left = _FEED_BYTES_PER_POLL
        try:
            for index, row in rows_after(self._machine.view(), self._position):
                self._position = index
                for section in feed_rows.sections_of(row):
                    if self._book.groups(alerts.TIMED_KINDS, section.source):
                        self._changed.update(dict.fromkeys(id_columns.split_ids(section.jobs)))
                if len(self._changed) > MAX_CHANGED:
                    self._changed.clear()
                    self._next_scan_ms = 0
                    break
                bytes_left -= len(row)
                if bytes_left <= 0:
                    return True
        except FeedPositionLost:
            self._next_scan_ms = 0
        self._position = self._machine.applied_index
        return False

    def _changed_jobs(self) -> Iterator[bytes]:
        for packed_job in list(islice(self._changed, WORK_PER_POLL)):
            del self._changed[packed_job]
            yield packed_job

    def _due_jobs(self, now_ms: int) -> Iterator[bytes]:
        while self._heap and self._heap[0][0] <= now_ms:
            at_ms, packed_job = heapq.heappop(self._heap)
            is_current = packed_job in self._timers and self._timers[packed_job].at_ms == at_ms
            yield packed_job if is_current else keys.NO_JOB

    def _watched_jobs(self) -> Iterator[bytes | int]:
        """Yields the keys of the jobs that a full scan checks, and in between the work of passing over other jobs.

        These are the jobs with open alerts, those that a rule names, and then those that the other rules may cover.

        The scan spans many transactions, so it keeps no LMDB cursor.
        """
        yield from list(self._book.by_job)
        unnamed = []
        for rule in list(self._book.rules.values()):
            message, view = rule.message, self._machine.view()
            if message.kind in alerts.TIMED_KINDS and message.job_name:
                yield job_names.current_job(view, message.namespace, message.job_name) or keys.NO_JOB
            else:
                unnamed += [message] if message.kind in alerts.TIMED_KINDS and not message.job_id else []
                yield keys.pack_id(message.job_id)
        coverage, after = RuleCoverage(unnamed), 0
        while unnamed and (found := coverage.after(self._machine.view(), after)):
            packed_jobs, after, cost = found
            yield cost // _COST_PER_WORK
            yield from packed_jobs

    def _check_some(self, packed_jobs: Iterator[bytes | int], now_ms: int, report: ReportAlerts) -> bool:
        """Checks jobs from `packed_jobs`, in which a number is other work. Returns whether the budget ran out first."""
        view, work = self._machine.view(), 0
        for packed_job in packed_jobs:
            if isinstance(packed_job, int):
                work += packed_job
            elif (job_row := job_table.get(view, packed_job)) and (rules := self._rules_of(packed_job, job_row)):
                search = OverdueSearch(view, self._machine.catalog, packed_job, job_row)
                self._check_job(packed_job, rules, search, now_ms, report)
                work += _SEARCH_WORK * len(rules) + _EXECUTION_WORK * search.examined
            else:
                self._timers.pop(packed_job, None)
                work += 1
            if work >= WORK_PER_POLL:
                return True
        return False

    def _rules_of(self, packed_job: bytes, job_row: bytes) -> list[Rule]:
        profile = job_row[rows.JOB_PROFILE]
        if profile not in self._groups:
            self._groups[profile] = self._book.groups(alerts.TIMED_KINDS, self._machine.catalog.profile(profile).source)
        return rules_of_job(self._groups[profile], int.from_bytes(packed_job), job_row) if self._groups[profile] else []

    def _check_job(
        self, packed_job: bytes, rules: list[Rule], search: OverdueSearch, now_ms: int, report: ReportAlerts
    ) -> None:
        """Reports the job's new and ended breaches, and sets a timer for the earliest time at which that can change."""
        job, timer = keys.unpack_id(packed_job), self._timers.pop(packed_job, None)
        known = timer.known if timer else {}
        next_checks_ms = []
        for rule in rules:
            message, alert = rule.message, rule.open.get(job)
            before = Since(alerts.ms_of(alert.since_time), alert.execution_id) if alert else known.get(message.kind)
            since = known[message.kind] = search.since(message.kind, before, is_open=alert is not None)
            if search.awaits_upstreams and message.kind != ALERT_KIND_RUNS_TOO_LONG:
                # This job's breach depends on its upstream jobs. When one of those changes, the change feed does not
                # name this job, so it is polled. Without an open alert, once per threshold is enough: a wait that
                # begins after now cannot exceed the threshold sooner.
                next_checks_ms.append(now_ms + (alerts.WINDOW_MS if alert else rule.threshold_ms))
            # A new leader's clock may be slightly behind the one that raised an open alert, so the breach would seem
            # too short, and the alert would be resolved. For an open alert, the time is therefore taken to be at least
            # the start of its breach plus the rule's threshold.
            effective_ms = max(now_ms, before.time_ms + rule.threshold_ms) if alert and before else now_ms
            if since is None or effective_ms < since.time_ms + rule.threshold_ms:
                if alert is not None:
                    report.resolved.append(alert.id)
                if since is not None:
                    next_checks_ms.append(since.time_ms + rule.threshold_ms)
            elif alert is None:
                next_checks_ms.append(now_ms + alerts.WINDOW_MS)
                if not self._book.is_muted(rule, now_ms):
                    facts = report.raised.add(namespace=message.namespace, rule=message.name, job_id=job)
                    facts.execution_id = since.execution
                    facts.since_time.CopyFrom(alerts.to_timestamp(since.time_ms))
        if not next_checks_ms:
            return
        if timer is not None and now_ms < timer.at_ms <= min(next_checks_ms):
            self._timers[packed_job] = timer
        else:
            self._set_timer(packed_job, _Timer(min(next_checks_ms), known))

    def _set_timer(self, packed_job: bytes, timer: _Timer) -> None:
        if len(self._timers) >= MAX_TIMERS:
            self._next_scan_ms = min(self._next_scan_ms, timer.at_ms)
            return
        self._timers[packed_job] = timer
        heapq.heappush(self._heap, (timer.at_ms, packed_job))
        if len(self._heap) > len(self._timers) + MAX_TIMERS:
            self._heap = [(kept.at_ms, key) for key, kept in self._timers.items()]
            heapq.heapify(self._heap)
