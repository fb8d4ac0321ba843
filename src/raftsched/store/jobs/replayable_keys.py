"""The table `replayable_keys`, which shows whether a newer job of a job key has outdated a dead letter.

    a key's digest, job u64 -> the next job of the key that has run and ended u64, or 0

A job gets its row when it ends as a dead letter or with children, and the row is deleted with the job. So the row
outlasts the newer job. state/rules/job_keys/outdating.py writes it.
"""

from raftsched.store import id_columns, keys
from raftsched.store.environment import Reads
from raftsched.store.jobs import key_holders


def outdated_by(reads: Reads, job: int) -> int:
    """Returns a newer job with the job key of this job's tree, or 0. One that ended without a run does not count."""
    if not (root := key_holders.root_of(reads, job)):
        return 0
    ended = reads.get(reads.tables.replayable_keys, root) or keys.NO_JOB
    unfinished = reads.get(reads.tables.job_keys, key_holders.digest_of(root)) or b""
    newest = max(id_columns.unpack_ids(ended + unfinished))
    return newest if newest > keys.unpack_id(root[-keys.ID_BYTES :]) else 0
