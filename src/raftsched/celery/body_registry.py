"""The records by which the bodies of large messages are found, and deleted once their jobs can no longer run.

No expiry fits a job that may wait for months, so a body's parts have none. large_messages.py lists each body in the set
REGISTRY, whose members are references (large_values.py). helper_process/bodies.py sweeps that set.

Invariant: a reference joins the set before its first part is written, and leaves it after the last one is deleted.

Invariant: a member's value is its job's id, or empty while that is unknown. The job is created only while the key
`sending_key` exists, and has the reference under LABEL. So once that key has expired, a search settles whether there is
a job.
"""

REGISTRY = "celery/large-messages"
LABEL = "celery.body"
# In the payload of a large message, this stands in the body's place; see messages.py.
PARTS_FIELD = b'"parts":'


def sending_key(reference: str) -> str:
    return f"celery/sending/{reference}"


def reference_in(payload: bytes) -> str | None:
    """Returns the reference that a payload has instead of a body, if any."""
    start = payload.find(b"\n") + 1
    if not (payload.startswith(PARTS_FIELD, start) and payload.endswith(b",\n", 0, start)):
        return None
    return payload[start + len(PARTS_FIELD) :].strip(b'"} \n').decode(errors="replace")
