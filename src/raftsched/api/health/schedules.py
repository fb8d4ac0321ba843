"""Finds the health problems about task schedules that running workers could not register.

A worker's report names the schedules that were missing when it was made. Those that have been registered since are
left out here, so a problem ends without waiting for the worker's next report.
"""

from collections import defaultdict
from itertools import islice

from raftsched.api.health.problems import MAX_PER_KIND, problem
from raftsched.internal.v1.task_versions_pb2 import ScheduleReport
from raftsched.model.phrases import counted
from raftsched.state.queries.cluster import get_worker
from raftsched.state.queries.task_schedules import is_registered
from raftsched.store.environment import View
from raftsched.store.jobs import task_versions
from raftsched.v1.cluster_pb2 import HealthProblem

# The number of reports that one search reads.
MAX_REPORTS = 2_000

_ACCESS_REMEDY = (
    "Give the worker a token with the role application for the schedule's namespace and queue, or run"
    " `raftsched worker --register-schedules` with such a token at each deployment."
)
_OTHER_REMEDY = "Correct the task, or create what it needs, such as a calendar. The worker keeps trying."


def schedule_problems(view: View) -> tuple[list[HealthProblem], bool]:
    """Returns one problem for all workers with the same report, and whether the search ran out of budget."""
    sessions: defaultdict[bytes, list[int]] = defaultdict(list)
    reports = task_versions.reports(view)
    for session, report in islice(reports, MAX_REPORTS):
        sessions[report.SerializeToString()].append(session)
    found = (_problem(view, ScheduleReport.FromString(report), same) for report, same in sessions.items())
    return [*islice(filter(None, found), MAX_PER_KIND)], next(reports, None) is not None


def _problem(view: View, report: ScheduleReport, sessions: list[int]) -> HealthProblem | None:
    names = [one.name for one in report.schedules if not is_registered(view, report.namespace, one)]
    if not names or (worker := get_worker(view, sessions[0])) is None:
        return None
    others = f" and {counted(len(sessions) - 1, 'other worker')}" if sessions[1:] else ""
    schedules = f"schedule{'s' * bool(names[1:])} of {', '.join(names)}{' and others' * report.has_more}"
    return problem(
        "UNREGISTERED_SCHEDULE",
        f"The worker {worker.row.worker}{others} could not register the {schedules} in the namespace"
        f" {report.namespace}.",
        _ACCESS_REMEDY if report.reason == "PERMISSION_DENIED" else _OTHER_REMEDY,
        error=report.error,
        handler=names[0],
    )
