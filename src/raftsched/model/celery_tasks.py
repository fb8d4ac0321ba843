"""The names under which the Celery transport stores facts about a task, and under which a node reads them."""

import hashlib
import re

from raftsched.model import limits

# The label that has a task's id. Each retry of a task is another job with the same id.
ID_LABEL = "celery.id"
# For how long a Celery worker remembers a revoke by default. A node cannot know an application's own setting.
DEFAULT_REVOKE_MEMORY_S = 3 * 3_600
_REVOKE_PREFIX = "celery/revoked/"
_RETRY_MESSAGE = re.compile(r"retried as job ([0-9]{1,19})")


def revoke_key(task_id: object) -> str:
    """Returns the dedup key whose value is the time of the task's revoke, in seconds (celery/revokes.py)."""
    key = f"{_REVOKE_PREFIX}{task_id}"
    is_valid = len(key) <= limits.DEDUP_KEY_MAX_LENGTH and key.isprintable() and "/" not in key[len(_REVOKE_PREFIX) :]
    return key if is_valid else _REVOKE_PREFIX + hashlib.sha256(key.encode(errors="replace")).hexdigest()


def retry_message(job: int) -> str:
    """Returns the progress message by which a failed execution names the job of its retry."""
    return f"retried as job {job}"


def retry_job_in(message: str) -> int:
    """Returns the job that `retry_message` has named; 0 for any other message."""
    found = _RETRY_MESSAGE.fullmatch(message)
    return int(found[1]) if found else 0
