"""Defines the rows of an outbox table, and the operations with which a *relay* sends them to the cluster as jobs.

A relay *claims* a row to keep other relays from sending it for a while. It *sets aside* a row that the cluster rejects,
or that it cannot safely send again, until an operator retries or discards the row. Relays of different releases may
share a table, so the columns and the format of `job` never change their meaning.

| Column | Contents |
|---|---|
| id | ascending in the order of insertion |
| request_id | the idempotency key under which any relay registers the job |
| handler | the job's handler, for display |
| job | the serialized job; or see signal_rows.py, cancel_rows.py and schedule_rows.py |
| written_ms | the time of insertion |
| due_ms | no relay claims the row before this time; NULL while the row is set aside |
| claim | the random id of the latest claim |
| first_claimed_ms | the time of the first claim; the job was not sent before it |
| error | why the cluster did not accept the job; NULL until then. A waiting row with an error is claimed last |
"""

import time
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, NamedTuple, Protocol

from raftsched.client.attempt import current
from raftsched.client.errors import InvalidField
from raftsched.client.messages import convert
from raftsched.client.messages.fields import checked_request_id, require
from raftsched.client.messages.task_payloads import attach_rules
from raftsched.client.types.values import JobSpec
from raftsched.inputs import validate
from raftsched.inputs.job_keys import checked_policy
from raftsched.inputs.settings import job_settings, profile_bytes
from raftsched.inputs.shell_payloads import refuse_hidden_form
from raftsched.model import errors as node_errors
from raftsched.model.handler_sets import SHELL_HANDLER
from raftsched.model.limits import LABELS_MAX_COUNT, NAME_MAX_LENGTH, REQUEST_ID_MAX_LENGTH
from raftsched.v1 import job_pb2

TABLE_NAME = "raftsched_outbox"
HANDLER_LENGTH = 200
CLAIM_LENGTH = 32
# A relay reads jobs of about this size at once.
ROUND_BYTES = 16 << 20


class Claimed(NamedTuple):
    """A row that a relay has claimed, and is about to send."""

    id: int
    request_id: str
    handler: str
    job: bytes
    written_ms: int
    first_claimed_ms: int
    error: str | None


class SetAside(NamedTuple):
    """A row that relays skip until an operator retries or discards it."""

    id: int
    request_id: str
    handler: str
    error: str


@dataclass(frozen=True, slots=True)
class Backlog:
    """The row counts of an outbox.

    `oldest` is the age of the oldest waiting row; it grows while no relay is working.
    """

    waiting: int
    oldest: timedelta | None
    set_aside: int


class Table(Protocol):
    """An outbox in a database. No lock is kept between calls, so a relay that hangs does not block others.

    No call waits for an application's open transaction, or makes its insert wait, except on SQLite, which has one
    writer at a time. `mysql.py` says what that takes on MySQL.
    """

    @property
    def failures(self) -> tuple[type[Exception], ...]:
        """The exception classes that report a failure of the database, which a relay logs without a traceback."""

    def due(self, now_ms: int, limit: int, *, has_error: bool) -> Sequence[tuple[int, int]]:
        """Returns the id and the size of the job of up to `limit` due rows.

        Rows without an error come in the order of their ids. Rows with an error come in the order of `due_ms`, so that
        they take turns.
        """

    def claim(self, ids: Sequence[int], claim_id: str, now_ms: int, until_ms: int) -> Sequence[Claimed]:
        """Claims those of the rows that are still due, and returns them by id. The claim is committed on return."""

    def claimed_between(
        self, after_id: int, before_id: int, handlers: Collection[str], limit: int, *, set_aside: bool
    ) -> Sequence[Claimed]:
        """Returns the handlers' first `limit` waiting rows between the ids that any relay has ever claimed, by id.

        The changes of named schedules count as claimed. With `set_aside`, it returns such rows instead of waiting ones.
        It returns fewer if they are large; see `ids_that_fit`.
        """

    def pin(self, row: Claimed, job: bytes) -> bytes | None:
        """Stores a longer `job`, unless another relay has done so first; see signal_rows.py.

        Returns the `job` that the row has afterwards, or None if the row is gone. It must match the request id too,
        like `delete`.
        """

    def delete(self, rows: Sequence[Claimed]) -> None:
        """Deletes the rows.

        It must match request ids as well as ids. Another relay may have deleted a row already, and SQLite and MySQL may
        reuse its id for a new job, which would be lost.
        """

    def set_aside(self, row: Claimed, error: str) -> None:
        """Sets the row aside with the error. It must match the request id too, like `delete`."""

    def record_error(self, rows: Sequence[Claimed], error: str) -> None:
        """Stores the error of rows that keep waiting. It must match the request ids too, like `delete`."""

    def hold(self, row: Claimed, error: str, until_ms: int) -> None:
        """Stores why the row keeps waiting, and makes it due at this time, unless it is set aside.

        It must match the request id too, like `delete`.
        """

    def count(self) -> tuple[int, int | None, int]:
        """Returns the number of waiting rows, their earliest `written_ms`, and the number of rows set aside."""

    def rows_set_aside(self) -> Sequence[SetAside]: ...

    def retry(self, row_id: int) -> bool:
        """Makes a set-aside row due and unclaimed, and keeps its error. Returns False if there is no such row."""

    def discard(self, row_id: int) -> bool:
        """Deletes a set-aside row. Returns False if there is no such row."""

    def use_autocommit(self) -> None:
        """Makes each operation of this thread commit by itself. Only the owner of the thread's connection calls it."""

    def rest(self) -> None:
        """Closes the thread's database connection, after a failure or when the relay stops."""


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def new_rows(specs: Sequence[JobSpec], namespace: str, request_id: str | None) -> list[dict[str, Any]]:
    """Returns the column values of one row for each job.

    Raises InvalidField for an invalid job, so that the application learns of it while it can still roll back.
    """
    key = checked_request_id(request_id)
    keys = [row_request_id(key, position, len(specs)) for position in range(len(specs))]
    if keys and len(keys[-1]) > REQUEST_ID_MAX_LENGTH:
        max_length = REQUEST_ID_MAX_LENGTH - len(keys[-1]) + len(key)
        raise InvalidField(f"has {len(key)} characters; at most {max_length} are allowed", field="request_id")
    rows = [_new_row(spec, namespace, one) for spec, one in zip(specs, keys, strict=True)]
    if specs:
        current.note_send(specs[0].handler, request_id)
    return rows


def row_request_id(request_id: str, position: int, count: int) -> str:
    """Returns the request id of one row of a send that has `count` jobs."""
    return request_id if count == 1 else f"{request_id}#{position}"


def ids_that_fit(rows: Iterable[tuple[int, int]]) -> list[int]:
    """Takes (id, size of the job) pairs, and returns the first ids, until their jobs reach ROUND_BYTES."""
    ids, total_bytes = [], 0
    for row_id, size_bytes in rows:
        ids.append(row_id)
        if (total_bytes := total_bytes + size_bytes) >= ROUND_BYTES:
            break
    return ids


def check_payload(spec: JobSpec) -> None:
    """Raises InvalidField for a payload, a name or a setting that the cluster would refuse after the commit."""
    _checked_job(spec, "")


def _new_row(spec: JobSpec, namespace: str, request_id: str) -> dict[str, Any]:
    job = _checked_job(spec, namespace, request_id).SerializeToString()
    # A due time of 0 makes the row due at once, even if the clocks of the application and the relay differ.
    return {"request_id": request_id, "handler": spec.handler, "job": job, "written_ms": now_ms(), "due_ms": 0}


def _checked_job(spec: JobSpec, namespace: str, request_id: str = "") -> job_pb2.Job:
    require(spec, JobSpec, "job")
    check_job(job := attach_rules(convert.job_message(spec, namespace), spec.payload), request_id)
    return job


def check_job(job: job_pb2.Job, request_id: str = "") -> None:
    """Applies the nodes' own checks to everything but the job's schedule. Raises InvalidField."""
    if (count := len(job.labels)) > LABELS_MAX_COUNT:
        raise InvalidField(f"has {count} entries; at most {LABELS_MAX_COUNT} are allowed", field="labels")
    try:
        profile_bytes(job_settings(job, recurring=job.HasField("cron") or job.HasField("interval")))
        checked_policy(job)
        validate.check_text(job.name, NAME_MAX_LENGTH, "name")
        validate.check_text(request_id, REQUEST_ID_MAX_LENGTH, "request_id")
        for key, value in job.labels.items():
            validate.check_label(key, value)
        if job.handler == SHELL_HANDLER:
            refuse_hidden_form(job.payload)
    except node_errors.InvalidField as error:
        raise InvalidField(error.message, field=error.field) from None
