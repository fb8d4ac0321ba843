"""Keeps a run from bringing back its named schedule, which somebody else has removed or cancelled during that run.

A save that names such a run as its author changes nothing. A run that has removed its schedule itself may save it
again, to begin a new course.
"""

from raftsched.internal.v1.command_pb2 import ScheduleEdit
from raftsched.model import levels
from raftsched.model.errors import JobStateForbids
from raftsched.state.commands.named_schedules import stopping
from raftsched.state.context import ApplyContext
from raftsched.store import keys, rows
from raftsched.store.jobs import job_table, schedule_records
from raftsched.store.jobs import names as job_names
from raftsched.store.jobs.names import Name


class Revivals:
    """Judges the saves of one command."""

    def __init__(self, context: ApplyContext) -> None:
        self._context = context
        # By author: the name and the key of its job, or None if either is gone. A handler may make many saves.
        self._jobs: dict[int, tuple[Name, bytes] | None] = {}

    def is_revival(self, name: Name, author: int) -> bool:
        """Whether a save by this execution must be ignored."""
        if self._context.level < levels.FINAL_REMOVALS:
            return False
        if author not in self._jobs:
            self._jobs[author] = self._job_of(author)
        if (job := self._jobs[author]) is None or job[0] != name:
            return False
        writer, packed_job = self._context.writer, job[1]
        is_cancelled = job_table.get_existing(writer, packed_job)[rows.JOB_STATE] == rows.JOB_CANCELLED
        is_removed = is_cancelled or schedule_records.was_removed(writer, packed_job)
        return is_removed and schedule_records.remover(writer, packed_job) != author

    def check_date(self, name: Name, asked: ScheduleEdit) -> None:
        """Raises JobStateForbids if the save of a missing schedule's date names no author, but may be a revival."""
        context = self._context
        if context.level < levels.FINAL_REMOVALS or asked.HasField("saved_by"):
            return
        if (packed_job := job_names.current_job(context.writer, *name)) is None:
            return
        if stopping.dates_of_authors(
            context, packed_job, job_table.get_existing(context.writer, packed_job), None, asked.age_ms
        ):
            raise JobStateForbids(
                "The schedule was removed during an attempt of its run, which must not save it again. If this save "
                "comes from elsewhere, repeat it after the attempt, or set saved_by_execution_id to 0.",
                field="saved_by_execution_id",
                job=str(keys.unpack_id(packed_job)),
            )

    def _job_of(self, execution: int) -> tuple[Name, bytes] | None:
        context = self._context
        execution_row = context.executions.get(keys.pack_id(execution))
        if not execution_row or not (job_row := job_table.get(context.writer, execution_row[rows.EXECUTION_JOB])):
            return None
        namespace = context.catalog.profile(job_row[rows.JOB_PROFILE]).source.namespace
        return (namespace, rows.job_name(job_row)), execution_row[rows.EXECUTION_JOB]
