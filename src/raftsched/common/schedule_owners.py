"""Names the application that owns a named schedule which earlier releases stored as a deployment of its own."""

import hashlib
import re


def application_of(job_name: str) -> str:
    return f"schedule.{hashlib.sha256(job_name.encode()).hexdigest()[:32]}"


def is_schedule_owner(application: str) -> bool:
    return bool(re.fullmatch(r"schedule\.[0-9a-f]{32}", application))


def is_named_schedule(job_name: str, owner: str) -> bool:
    """`owner` is "namespace/application", as in the job's declaration."""
    return owner.partition("/")[2] == application_of(job_name)
