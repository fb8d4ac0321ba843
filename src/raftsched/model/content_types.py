"""The media types of payloads."""

import json

JSON = "application/json"
TEXT = "text/plain; charset=utf-8"
UNKNOWN = "application/octet-stream"


def is_json(content_type: str) -> bool:
    media_type = content_type.partition(";")[0].strip().lower()
    return media_type == JSON or media_type.endswith("+json")


def override_content_type(job_type: str, derived: str, payload: bytes) -> str:
    """Returns the content type for a payload that overrides a job's payload, as in a trigger.

    `derived` is the type inferred from how the caller gave the payload: JSON or plain text. The job's type is usually
    more specific, such as "text/csv", so it is kept if it fits the payload.
    """
    if is_json(derived):
        return job_type if is_json(job_type) else derived
    suits = is_valid_json(payload) if is_json(job_type) else job_type != UNKNOWN
    return job_type if suits else derived


def is_valid_json(payload: bytes) -> bool:
    try:
        json.loads(payload, parse_int=str)
    except (ValueError, RecursionError):
        return False
    return True
