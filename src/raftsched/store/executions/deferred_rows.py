"""The layout of the table `unfinished`, in which a job's deferred executions follow its admitted ones.

    job u64, execution u64 -> empty                          admitted: it has a place under the overlap policy
    job u64, OCCURRENCE or REPLAY, execution u64 -> empty    deferred: it waits for a place

No execution id begins with either byte. A job can have any number of deferred replays, so they come last, and a reader
of the other rows never passes them. state/rules/occurrences/deferral.py has the rules.
"""

from collections.abc import Iterator
from heapq import merge
from itertools import takewhile

from raftsched.store import keys, rows
from raftsched.store.cursors import keys_with_prefix
from raftsched.store.environment import Reads
from raftsched.v1.execution_pb2 import EXECUTION_CAUSE_REPLAY

OCCURRENCE, REPLAY = b"\xfe", b"\xff"


def key_of(execution_key: bytes, execution_row: bytes) -> bytes:
    """Returns the key that lists the execution while it is deferred."""
    kind = REPLAY if rows.cause_of(execution_row) == EXECUTION_CAUSE_REPLAY else OCCURRENCE
    return execution_row[rows.EXECUTION_JOB] + kind + execution_key


def admitted(reads: Reads, packed_job: bytes) -> Iterator[bytes]:
    """Returns the keys of the job's admitted executions, oldest first."""
    listed = keys_with_prefix(reads.cursor(reads.tables.unfinished), packed_job)
    return (key[keys.ID_BYTES :] for key in takewhile(lambda key: key < packed_job + OCCURRENCE, listed))


def deferred(reads: Reads, packed_job: bytes) -> Iterator[bytes]:
    """Returns the keys of the job's deferred executions, oldest first."""
    return merge(*(_of_kind(reads, packed_job + kind) for kind in (OCCURRENCE, REPLAY)))


def _of_kind(reads: Reads, prefix: bytes) -> Iterator[bytes]:
    return (key.removeprefix(prefix) for key in keys_with_prefix(reads.cursor(reads.tables.unfinished), prefix))
