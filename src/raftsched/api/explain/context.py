"""The context and the wording helpers that all modules of `raftsched why` share.

`ExplainContext` bundles the state, the time and the time zone of one request. `make_explanation` builds the resulting
message.
"""

import shlex
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from raftsched.api.jobs.messages import optional_timestamp
from raftsched.model.phrases import counted, listed, moment, rough_duration, sentence
from raftsched.state.machine import Machine
from raftsched.state.memory.catalog import Profile
from raftsched.state.memory.profiles import read_profile
from raftsched.state.queries.backlogs import queue_figures
from raftsched.state.queries.executions import get_execution
from raftsched.state.scheduler.queues import QueueStats
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs import job_table, retirement_flags
from raftsched.store.jobs.step_names import step_name
from raftsched.v1.explain_pb2 import ExplainReason, Explanation

# An explanation lists the ids of at most MAX_BLOCKING jobs or executions that cause the wait. Its summary names at most
# _MAX_NAMED jobs.
MAX_BLOCKING = 10
_MAX_NAMED = 3


@dataclass(frozen=True, slots=True)
class ExplainContext:
    """The state that one request is explained from, with lookups and formatting helpers.

    `machine` has in-memory data, such as queue statistics, which may be slightly newer than the read transaction
    `view`. Times are shown in `time_zone`.
    """

    view: View
    machine: Machine
    now_ms: int
    time_zone: str

    def queue(self, name: str) -> QueueStats:
        return queue_figures(self.view, self.machine.queues, self.now_ms).stats(name)

    def at(self, time_ms: int) -> str:
        return moment(time_ms, self.time_zone)

    def ahead(self, time_ms: int) -> str:
        """Formats a future time, as in "Sun 2027-03-28 03:00 CEST, in 2h"."""
        return f"{self.at(time_ms)}, in {rough_duration(time_ms - self.now_ms)}"

    def profile(self, number: int) -> Profile:
        return read_profile(self.view, keys.pack_small_id(number), by_namespace=self.machine.catalog.by_namespace)

    def extra(self, job: int, kind: int) -> int:
        """Returns the number in one of a job's extras (optional values stored outside its row), or 0 if it
        is not set.
        """
        return int.from_bytes(self.view.get(self.view.tables.extras, keys.extra(keys.pack_id(job), kind)) or b"")

    def job(self, job: int) -> str:
        """Formats a job, as in "job 12 (nightly)"."""
        job_row = job_table.get(self.view, keys.pack_id(job))
        name = rows.JobRow.unpack(job_row).name if job_row is not None else "removed"
        if not name and (step := step_name(self.view, job)):
            name = step.title
        return f"job {job} ({name})" if name else f"job {job}"

    def job_state(self, job: int) -> int | None:
        """Returns the job's stored state, or None if the job has been removed."""
        job_row = job_table.get(self.view, keys.pack_id(job))
        return job_row[rows.JOB_STATE] if job_row is not None else None

    def remedy_if_live(self, job: int, remedy: str) -> str:
        """Returns `remedy`, or "" if the job is cancelled or retired, and so cannot be changed, triggered or
        backfilled.
        """
        is_over = self.job_state(job) == rows.JOB_CANCELLED or retirement_flags.is_retired(self.view, keys.pack_id(job))
        return "" if is_over else remedy

    def details_command(self, job: int, execution: int = 0, options: str = "") -> str:
        """Returns the command to suggest for details: `why` about the execution if it exists, and otherwise about the
        job.

        For a job that has been removed, returns the `audit` command.
        """
        if execution and get_execution(self.view, execution) is not None:
            return f"why --execution {execution}"
        return f"audit --job {job}" if self.job_state(job) is None else f"why {job} {options}".rstrip()

    def jobs(self, jobs: Sequence[int], *, are_all: bool = True) -> str:
        """Formats a non-empty list of jobs, naming the first few. `are_all=False` says that the list is incomplete."""
        names, more = [self.job(job) for job in jobs[:_MAX_NAMED]], len(jobs) - _MAX_NAMED
        if more > 0:
            names.append(counted(more, "other") if are_all else "others")
        return listed(names)


def make_explanation(
    reason: str, summary: str, remedy: str = "", command: str = "", *, until_ms: int | None = None, **fields: Any
) -> Explanation:
    """Builds an Explanation. `reason` is an ExplainReason name without its prefix, and `command` omits "raftsched"."""
    return Explanation(
        reason=f"EXPLAIN_REASON_{reason}",
        summary=sentence(summary),
        remedy=sentence(remedy),
        command=command and f"raftsched {command}",
        until=optional_timestamp(until_ms),
        **fields,
    )


def command_with_name(command: str, name: str) -> str:
    """Appends a name to a command, quoted for the shell, and after "--" if it could be mistaken for an option."""
    return f"{command} {'-- ' if name.startswith('-') else ''}{shlex.quote(name)}"


def remove_advice(found: Iterable[Explanation], *commands: str) -> None:
    """Removes the remedy and command from each explanation that suggests one of `commands`.

    Callers pass the commands that would be refused now, such as "job trigger" while the disks are full.
    """
    for explanation in found:
        if explanation.command.removeprefix("raftsched ").startswith(commands):
            explanation.remedy = explanation.command = ""


def reason_of(explanation: Explanation) -> str:
    """Returns the explanation's reason without its prefix, in the form that `make_explanation` takes."""
    name: str = ExplainReason.Name(explanation.reason)
    return name.removeprefix("EXPLAIN_REASON_")


def pause_words(ctx: ExplainContext, paused_ms: int, caller: str, note: str) -> str:
    """Describes a pause, as in 'was paused by ann on Sun 2027-03-28 03:00 CEST: "migration"'."""
    return f"was paused{f' by {caller}' if caller else ''} on {ctx.at(paused_ms)}" + (f': "{note}"' if note else "")
