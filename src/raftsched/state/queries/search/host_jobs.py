"""Scans the jobs of hosts in the order of their names, and seeks past the names of other jobs.

The job of a host runs a command or has the label `host`, and its name begins with a queue's name and a slash. Both the
index of names and the interned queues are sorted, so the scan leapfrogs between them. It takes a few seeks for each
queue or for each name of a namespace, whichever are fewer, and reads a job only if its name has such a beginning.
"""

from collections.abc import Iterator

from raftsched.model.handler_sets import HOST_LABEL, SHELL_HANDLER
from raftsched.model.limits import QUEUE_MAX_LENGTH
from raftsched.state.queries.jobs import get_profile
from raftsched.state.queries.search.matchers import DECODE_COST, LOOKUP_COST, JobMatcher
from raftsched.state.queries.search.progress import PROGRESS_COST, Progress
from raftsched.store import keys, rows
from raftsched.store.environment import View
from raftsched.store.jobs import job_table
from raftsched.v1 import job_pb2

# Releases up to 0.5.0 gave this prefix to the name of every crontab line.
_EARLIER_LINE = b"crontab:"
_QUEUE = keys.interned(keys.QUEUE, "")
# This sorts after every name of a namespace, because UTF-8 has no such byte.
_END = b"\xff"


def by_name(view: View, wanted: job_pb2.JobFilter, start: bytes) -> Iterator[Progress[bytes]]:
    """Scans the matching jobs of hosts. A position is the lowest key of `sorted_names` that is still to be read."""
    matcher, cursor = JobMatcher(view, wanted), view.cursor(view.tables.sorted_names)
    scope = wanted.namespace.encode() + b"\0" if wanted.namespace else b""
    position = max(start, scope, b"\0")
    while cursor.set_range(position) and (key := cursor.key()).startswith(scope):
        matcher.cost += DECODE_COST
        namespace, _, name = key.partition(b"\0")
        if _is_named_after_host(view, name):
            position, job_row = key + b"\0", job_table.get(view, packed_job := cursor.value())
            matcher.cost += LOOKUP_COST
            if job_row is not None and matcher.matches(packed_job, job_row) and _is_of_host(view, job_row):
                yield Progress(key, matcher.take_cost(), (keys.unpack_id(packed_job), job_row))
        else:
            position = namespace + b"\0" + _next_candidate(view, name)
        if matcher.cost >= PROGRESS_COST:
            yield Progress(position, matcher.take_cost())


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


def _is_of_host(view: View, job_row: bytes) -> bool:
    handler = get_profile(view, job_row[rows.JOB_PROFILE]).handler
    return handler == SHELL_HANDLER or HOST_LABEL in rows.JobRow.unpack(job_row).labels
