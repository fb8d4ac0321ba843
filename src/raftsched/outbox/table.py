"""The rows of an outbox, and the statements that a relay needs of their table.

| Column | Contents |
|---|---|
| id | the order of writing |
| request_id | the id under which every relay registers the job |
| handler | the job's handler, for people |
| job | the serialized job |
| written_ms | the time of writing |
| due_ms | no relay claims the row before this time; NULL while the row is set aside |
| claim | the mark of the relay's round that claimed the row last |
| first_claimed_ms | the time of the first claim: no request for the job is older |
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
    """A row that a relay is to hand over."""

    id: int
    request_id: str
    handler: str
    job: bytes
    first_claimed_ms: int


class SetAside(NamedTuple):
    """A row that no relay tries any more, until a person retries or discards it."""

    id: int
    request_id: str
    handler: str
    error: str


@dataclass(frozen=True, slots=True)
class Backlog:
    """The rows of an outbox. `oldest` is the age of the oldest waiting row; it grows while no relay works."""

    waiting: int
    oldest: timedelta | None
    set_aside: int


class Table(Protocol):
    """An outbox in a database. No lock is held between two calls, so a relay that hangs holds nothing up."""

    @property
    def failures(self) -> tuple[type[Exception], ...]:
        """The errors of a database that may answer again later."""

    def claim(self, claim_id: str, now_ms: int, until_ms: int, limit: int) -> Sequence[Claimed]:
        """Marks the first rows that are due and puts them off until `until_ms`. The change is committed on return."""

    def delete(self, rows: Sequence[Claimed]) -> None:
        """Matches request ids as well as ids: SQLite and MySQL may give a deleted row's id to a new row."""

    def set_aside(self, row: Claimed, error: str) -> None:
        """Matches like `delete`."""

    def count(self) -> tuple[int, int | None, int]:
        """The number of waiting rows, the least `written_ms` among them, and the number of rows set aside."""

    def rows_set_aside(self) -> Sequence[SetAside]: ...

    def retry(self, row_id: int) -> bool:
        """Makes a row that is set aside like a new row. False if there is no such row."""

    def discard(self, row_id: int) -> bool:
        """Deletes a row that is set aside. False if there is no such row."""

    def rest(self) -> None:
        """Lets go of a connection that has failed, or that the relay's thread needs no longer."""


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def new_rows(specs: Sequence[JobSpec], namespace: str, request_id: str | None) -> list[dict[str, Any]]:
    """The columns of a row for each job. Raises InvalidField, while the transaction can still be rolled back."""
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
    # A new row is due at once, whatever the clocks of the application and the relay say.
    return {"request_id": request_id, "handler": spec.handler, "job": job, "written_ms": now_ms(), "due_ms": 0}
