"""Names the application that owns a task's named schedule. Nodes recognize such a schedule's job by that owner."""

import hashlib


def application_of(job_name: str) -> str:
    return f"schedule.{hashlib.sha256(job_name.encode()).hexdigest()[:32]}"


def is_named_schedule(job_name: str, owner: str) -> bool:
    """`owner` is "namespace/application", as in the job's declaration."""
    return owner.partition("/")[2] == application_of(job_name)
