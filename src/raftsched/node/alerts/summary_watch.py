"""The leader's search for summary alerts that can be resolved.

An alert rule may raise only a limited number of alerts per minute, and have only a limited number open. Beyond those
limits, one *summary alert* represents all further jobs that breach the rule (docs/alerts.md). The summary is resolved
once it no longer represents any job.
"""

from collections.abc import Iterator

from raftsched.model import alerts
from raftsched.state.machine import Machine
from raftsched.state.memory import job_history
from raftsched.state.memory.alerts import AlertIndex, Rule, rules_of_job
from raftsched.store import keys, rows
from raftsched.store.executions import journals
from raftsched.store.executions.table import ExecutionReader
from raftsched.store.jobs import job_table
from raftsched.v1.alert_pb2 import Alert

DEAD_LETTERS_PER_CHECK = 200
_RUNS_FOR_SUCCESS = 16
# JobWatch checks a job whose alert was rate-limited again after WINDOW_MS, the period of the rate limit. So the summary
# of a timed rule (such as "runs too long") stays open this long after the rule is within its limits again, and such
# jobs get their own alerts first.
_RECHECK_MS = alerts.WINDOW_MS + 10_000


class SummaryWatch:
    """The state of the search. `AlertLoop` replaces it together with the JobWatch, and calls it about once a second."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        # By summary id: since when its rule has been within its limits, and the key at which the scan of dead letters
        # resumes.
        self._calm_since_ms: dict[int, int] = {}
        self._resume_keys: dict[int, bytes] = {}
        # The number of dead letters that the current call of `ended` may still read.
        self._dead_letters_left = 0

    def ended(self, now_ms: int) -> Iterator[int]:
        """Yields the ids of the summaries to resolve."""
        calm = list(_calm_summaries(self._machine.alerts, now_ms))
        self._calm_since_ms = {one.id: self._calm_since_ms.get(one.id, now_ms) for _, one in calm}
        self._resume_keys = {one.id: self._resume_keys[one.id] for _, one in calm if one.id in self._resume_keys}
        self._dead_letters_left = DEAD_LETTERS_PER_CHECK
        for rule, summary in calm:
            if summary.kind in alerts.TIMED_KINDS and now_ms - self._calm_since_ms[summary.id] < _RECHECK_MS:
                continue
            if summary.kind not in alerts.FAILURE_KINDS or not self._may_cover_dead_letters(rule, summary):
                yield summary.id

    def _may_cover_dead_letters(self, rule: Rule, summary: Alert) -> bool:
        """Whether the summary may still represent a dead letter.

        Scans the dead letters since the summary was raised, and stops at the first such one. The result is also true if
        the scan's budget runs out.
        """
        view = self._machine.view()
        namespace = view.get(view.tables.interned, keys.interned(keys.NAMESPACE, summary.namespace))
        if namespace is None:
            return False
        first = keys.dead_letter(keys.unpack_small_id(namespace), alerts.ms_of(summary.raise_time), 0)
        cursor = view.cursor(view.tables.dead_letters)
        for key in cursor.iternext(values=False) if cursor.set_range(self._resume_keys.get(summary.id, first)) else ():
            if not key.startswith(namespace):
                break
            self._resume_keys[summary.id] = key
            if not self._dead_letters_left or self._is_unreported(rule, keys.unpack_dead_letter(key)[2]):
                return True
            self._dead_letters_left -= 1
        return False

    def _is_unreported(self, rule: Rule, number: int) -> bool:
        """Whether dead letter `number` breaches the rule, while its job has no alert of its own and no later success.

        It is false if the job is cancelled or deleted. Only the job's newest _RUNS_FOR_SUCCESS executions are searched
        for a success, and the success of a replay does not count.
        """
        machine, view = self._machine, self._machine.view()
        dead_letter = rows.ExecutionRow.unpack(ExecutionReader(view).get_all([keys.pack_id(number)])[0])
        packed_job = keys.pack_id(dead_letter.job)
        job_row = job_table.get(view, packed_job)
        if job_row is None or job_row[rows.JOB_STATE] == rows.JOB_CANCELLED or dead_letter.job in rule.open:
            return False
        groups = machine.alerts.groups([rule.message.kind], machine.catalog.profile(job_row[rows.JOB_PROFILE]).source)
        failures = journals.failures_of(view, number, dead_letter)
        if failures < rule.message.failures or rule not in rules_of_job(groups, dead_letter.job, job_row):
            return False
        newest = rows.number_at(job_row, rows.JOB_LAST_EXECUTION)
        recent = job_history.newest_first(view, packed_job, newest, _RUNS_FOR_SUCCESS)
        return not any(later > number and job_history.is_fresh_success(execution) for later, execution in recent)


def _calm_summaries(book: AlertIndex, now_ms: int) -> Iterator[tuple[Rule, Alert]]:
    """Yields each summary whose rule is within its limits again, and has no older alert open, together with the rule.

    Two minutes (two windows of the rate limit) must have passed since the rule last reached that limit: the rest of
    that window, and a whole window without reaching it.
    """
    for summary in book.by_job.get(keys.NO_JOB, {}).values():
        rule = book.rule_of(summary)
        if rule is None or book.is_full(rule, now_ms) or abs(now_ms - rule.filled_ms) < 2 * alerts.WINDOW_MS:
            continue
        if next(iter(rule.open.values())) is summary:
            yield rule, summary
