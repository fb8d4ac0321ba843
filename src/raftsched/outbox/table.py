"""Defines the rows of an outbox table, and the operations with which a *relay* sends them to the cluster as jobs.

A relay *claims* a row to keep other relays from sending it for a while. It *sets aside* a row that the cluster rejects,
or that it cannot safely send again, until an operator retries or discards the row.

| Column | Contents |
|---|---|
| id | ascending in the order of insertion |
| request_id | the idempotency key under which any relay registers the job |
| handler | the job's handler, for display |
| job | the serialized job |
| written_ms | the time of insertion |
| due_ms | no relay claims the row before this time; NULL while the row is set aside |
| claim | the random id of the latest claim |
| first_claimed_ms | the time of the first claim; the job was not sent before it |
| error | the reason why the row is set aside |
"""

import time
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, NamedTuple, Protocol

from raftsched.client.errors import InvalidField
from raftsched.client.messages import convert
from raftsched.client.messages.fields import require
from raftsched.client.stored_jobs import job_bytes
from raftsched.client.values import JobSpec
from raftsched.model.limits import PAYLOAD_MAX_BYTES, REQUEST_ID_MAX_LENGTH

TABLE_NAME = "raftsched_outbox"
HANDLER_LENGTH = 200
CLAIM_LENGTH = 32


class Claimed(NamedTuple):
    """A row that a relay has claimed, and is about to send."""

    id: int
    request_id: str
    handler: str
    job: bytes
    first_claimed_ms: int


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
    """An outbox in a database. No lock is kept between calls, so a relay that hangs does not block others."""

    @property
    def failures(self) -> tuple[type[Exception], ...]:
        """The exception classes that indicate a transient failure of the database."""

    def claim(self, claim_id: str, now_ms: int, until_ms: int, limit: int) -> Sequence[Claimed]:
        """Claims up to `limit` of the oldest due rows until `until_ms`, and returns them.

        The claim is committed on return.
        """

    def delete(self, rows: Sequence[Claimed]) -> None:
        """Deletes the rows.

        It must match request ids as well as ids. Another relay may have deleted a row already, and SQLite and MySQL may
        reuse its id for a new job, which would be lost.
        """

    def set_aside(self, row: Claimed, error: str) -> None:
        """Sets the row aside with the error. It must match the request id too, like `delete`."""

    def count(self) -> tuple[int, int | None, int]:
        """Returns the number of waiting rows, their earliest `written_ms`, and the number of rows set aside."""

    def rows_set_aside(self) -> Sequence[SetAside]: ...

    def retry(self, row_id: int) -> bool:
        """Resets a set-aside row so that it is sent like a new row. Returns False if there is no such row."""

    def discard(self, row_id: int) -> bool:
        """Deletes a set-aside row. Returns False if there is no such row."""

    def rest(self) -> None:
        """Releases the thread's database connection, after a failure or when the relay stops."""


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def new_rows(specs: Sequence[JobSpec], namespace: str, request_id: str | None) -> list[dict[str, Any]]:
    """Returns the column values of one row for each job.

    Raises InvalidField for an invalid job, so that the application learns of it while it can still roll back.
    """
    key = convert.request_id(request_id)
    keys = [key] if len(specs) == 1 else [f"{key}#{number}" for number in range(len(specs))]
    if keys and len(keys[-1]) > REQUEST_ID_MAX_LENGTH:
        max_length = REQUEST_ID_MAX_LENGTH - len(keys[-1]) + len(key)
        raise InvalidField(f"has {len(key)} characters; at most {max_length} are allowed", field="request_id")
    return [_new_row(spec, namespace, one) for spec, one in zip(specs, keys, strict=True)]


def check_payload(spec: JobSpec) -> None:
    """Raises InvalidField for a payload that the cluster would refuse after the commit."""
    if (size := len(convert.encode_payload(spec.payload)[0])) > PAYLOAD_MAX_BYTES:
        raise InvalidField(f"has {size:,} bytes; at most {PAYLOAD_MAX_BYTES:,} are allowed", field="payload")


def _new_row(spec: JobSpec, namespace: str, request_id: str) -> dict[str, Any]:
    require(spec, JobSpec, "job")
    job = job_bytes(spec, namespace)
    if not 1 <= len(spec.handler or "") <= HANDLER_LENGTH:
        raise InvalidField(f"must have 1 to {HANDLER_LENGTH} characters", field="handler")
    check_payload(spec)
    # A due time of 0 makes the row due at once, even if the clocks of the application and the relay differ.
    return {"request_id": request_id, "handler": spec.handler, "job": job, "written_ms": now_ms(), "due_ms": 0}
