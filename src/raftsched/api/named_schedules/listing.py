"""Reads the named schedules of one task, in the order of their names."""

import binascii
from base64 import b64decode, urlsafe_b64encode
from collections.abc import Iterator
from itertools import islice

from raftsched.api.jobs.messages import fill_job
from raftsched.model.errors import InvalidField
from raftsched.model.limits import PAGE_SIZE_MAX
from raftsched.state.queries.jobs import listed_record
from raftsched.state.queries.pages import PAGE_MAX_BYTES
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs import job_table, schedule_records
from raftsched.store.jobs import names as job_names
from raftsched.v1 import job_pb2

# A page ends after this many names. The name of a removed schedule stays as long as its history.
_PAGE_MAX_NAMES = 10 * PAGE_SIZE_MAX


class Walk:
    """Iterates over (job, row) of the schedules whose job names have a prefix, for one page."""

    def __init__(self, view: View, namespace: str, prefix: str, page_token: str = "") -> None:
        self._view, self._prefix = view, prefix
        self._position = position_of(page_token)
        self._names = job_names.scan(view, namespace, prefix, self._position)

    def __iter__(self) -> Iterator[tuple[bytes, bytes]]:
        view = self._view
        for position, name, packed_job in islice(self._names, _PAGE_MAX_NAMES):
            self._position = position
            job_row = job_table.get(view, packed_job) if name.startswith(self._prefix) else None
            if job_row is None or view.get(view.tables.extras, keys.extra(packed_job, keys.EXTRA_WORKFLOW)):
                continue
            if schedule_records.is_present(view, packed_job, job_row[rows.JOB_STATE]):
                yield packed_job, job_row

    def finish(self) -> str:
        """Returns the token of the page after the last schedule that was yielded, or "" if no name follows."""
        return token_of(self._position) if any(self._names) else ""


def list_page(request: job_pb2.ListSchedulesRequest, limit: int, view: View) -> job_pb2.ListSchedulesResponse:
    response, size_bytes = job_pb2.ListSchedulesResponse(index=view.state().applied_index), 0
    walk = Walk(view, request.namespace, f"{request.handler}@{request.prefix}", request.page_token)
    for packed_job, job_row in islice(walk, limit):
        fill_job(job := response.jobs.add(), listed_record(view, keys.unpack_id(packed_job), job_row))
        if (size_bytes := size_bytes + job.ByteSize()) >= PAGE_MAX_BYTES:
            break
    response.next_page_token = walk.finish()
    return response


def token_of(position: bytes) -> str:
    return urlsafe_b64encode(position).rstrip(b"=").decode()


def position_of(page_token: str) -> bytes:
    """Raises InvalidField for a text that `token_of` has not returned."""
    try:
        position = b64decode(page_token.encode() + b"=" * (-len(page_token) % 4), b"-_", validate=True)
    except binascii.Error:
        position = b""
    if page_token and (b"\0" not in position or len(position) >= keys.MAX_KEY_BYTES):
        raise InvalidField("is not a token of this call; pass the one from the last response", field="page_token")
    return position
