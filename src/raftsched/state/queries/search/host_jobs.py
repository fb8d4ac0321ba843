"""Scans the jobs of hosts in the order of their names, and seeks past the names of other jobs.

The job of a host runs a command or has the label `host`, and is named after its own queue, as in "db1/backup". Both the
index of names and the interned queues are sorted, so the scan leapfrogs between them. It takes a few seeks for each
queue or for each name of a namespace, whichever are fewer, and reads a job only if its name begins with some queue's.

Earlier releases keyed names by their hash (store/jobs/names.py). The jobs of such rows are all read, and come last.
"""

from collections.abc import Iterator
from itertools import chain

from raftsched.model.handler_sets import EARLIER_LINE_PREFIX, is_job_of_host
from raftsched.model.limits import QUEUE_MAX_LENGTH
from raftsched.state.queries.jobs import get_profile
from raftsched.state.queries.search.matchers import DECODE_COST, LOOKUP_COST, JobMatcher
from raftsched.state.queries.search.progress import PROGRESS_COST, Progress
from raftsched.store import keys, rows
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.environment import View
from raftsched.store.jobs import job_table
from raftsched.store.jobs import names as job_names
from raftsched.v1 import job_pb2

_EARLIER_LINE = EARLIER_LINE_PREFIX.encode()
_QUEUE = keys.interned(keys.QUEUE, "")
# This sorts after every name of a namespace, because UTF-8 has no such byte.
_END = b"\xff"
# A position, the job to read there if there is one, and the next position.
_Stop = tuple[bytes, bytes | None, bytes]


def by_name(view: View, wanted: job_pb2.JobFilter, start: bytes) -> Iterator[Progress[bytes]]:
    """Scans the matching jobs of hosts.

    A position is the lowest key that is still to be read: one of `sorted_names`, or _END followed by one of `names`.
    """
    matcher = JobMatcher(view, wanted)
    for position, packed_job, following in chain(_sorted(view, wanted.namespace, start), _hashed(view, start)):
        matcher.cost += DECODE_COST
        if packed_job and (job_row := job_table.get(view, packed_job)):
            matcher.cost += LOOKUP_COST
            if matcher.matches(packed_job, job_row) and _is_of_host(view, job_row):
                yield Progress(position, matcher.take_cost(), (keys.unpack_id(packed_job), job_row))
        if matcher.cost >= PROGRESS_COST:
            yield Progress(following, matcher.take_cost())


def _sorted(view: View, namespace: str, start: bytes) -> Iterator[_Stop]:
    cursor, scope = view.cursor(view.tables.sorted_names), namespace.encode() + b"\0" if namespace else b""
    position = max(start, scope, b"\0")
    while cursor.set_range(position) and (key := cursor.key()).startswith(scope):
        own, _, name = key[: job_names.TEXT_BYTES].partition(b"\0")
        position = key + b"\0"
        if _is_named_after_host(view, name) or (job_names.is_truncated(key) and _begins_queue(view, name)):
            yield key, cursor.value(), position
        else:
            candidate = own + b"\0" + _next_candidate(view, name)
            position = max(position, candidate[: job_names.TEXT_BYTES])
            yield key, None, position


def _hashed(view: View, start: bytes) -> Iterator[_Stop]:
    cursor = view.cursor(view.tables.names)
    if cursor.set_range(max(start, _END).removeprefix(_END) or b"\0"):
        for key, packed_job in cursor.iternext():
            yield _END + key, packed_job, _END + key + b"\0"


def _is_named_after_host(view: View, name: bytes) -> bool:
    queue, slash, _ = name.partition(b"/")
    return name.startswith(_EARLIER_LINE) or (bool(slash) and _is_queue(view, queue))


def _next_candidate(view: View, name: bytes) -> bytes:
    """Returns a text above `name`, such that no name between the two is named after a host."""
    candidates = [_EARLIER_LINE if name < _EARLIER_LINE else _END]
    cursor = view.cursor(view.tables.interned)
    if cursor.set_range(_QUEUE + name + b"\0") and cursor.key().startswith(_QUEUE):
        candidates.append(cursor.key().removeprefix(_QUEUE))
    # The queue "db" sorts before the name "db-report", but its job "db/backup" sorts after that name.
    for length in range(1, min(len(name), QUEUE_MAX_LENGTH) + 1):
        if name[length : length + 1] < b"/" and _is_queue(view, name[:length]):
            candidates.append(name[:length] + b"/")
    return min(candidates)


def _is_queue(view: View, name: bytes) -> bool:
    return view.get(view.tables.interned, _QUEUE + name) is not None


def _begins_queue(view: View, text: bytes) -> bool:
    return any(keys_with_prefix(view.cursor(view.tables.interned), _QUEUE + text))


def _is_of_host(view: View, job_row: bytes) -> bool:
    profile, labels = get_profile(view, job_row[rows.JOB_PROFILE]), rows.JobRow.unpack(job_row).labels
    return is_job_of_host(rows.job_name(job_row), profile.queue, profile.handler, labels)
