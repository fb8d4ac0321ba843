"""Stores Celery's revokes in the cluster, so that they outlast the workers' memory.

A revoke is a dedup key with the task's id. transport.py stores it before it broadcasts the command. A worker's helper
reads it linearizably while it claims the task's start (helper_process/leases.py). So a revoke that has returned stops
every task that is not claimed yet. The broadcast reaches the others, as on any broker.

The key's value is the time of the revoke. It applies to every message with that id that was sent before, however long
its countdown is. It also applies to those of the next three hours, such as a retry or a later link of a chain. That is
how long a Celery worker remembers a revoke, and after that an application may use the id again.
"""

import time
from collections.abc import Iterable

from raftsched.celery.messages import Message
from raftsched.model.celery_tasks import revoke_key

# The property of a message that has the time of its send, in seconds since the epoch.
SENT_PROPERTY = "timestamp"


def keys_of(task_ids: Iterable[object]) -> dict[str, bytes]:
    """Returns the keys and values that revoke these tasks now."""
    return dict.fromkeys(map(revoke_key, task_ids), b"%d" % time.time())


def applies(revoke: bytes | None, message: Message) -> bool:
    """Whether the stored value of a task's key revokes this message."""
    if revoke is None or not revoke.isdigit():
        return False
    # Senders import this module too, and must not load the worker's side.
    from raftsched.celery import internals

    sent_s = message["properties"].get(SENT_PROPERTY)
    return not isinstance(sent_s, int | float) or sent_s <= int(revoke) + internals.revoke_memory_s()
