"""Recognizes the message that is the running task's retry, and remembers its job for the report of the failure."""

from celery import Task, current_task

from raftsched.celery.messages import Message


def is_retry(message: Message) -> bool:
    sent = message["headers"].get("task"), message["headers"].get("id")
    return bool(current_task) and sent == (current_task.name, current_task.request.id)


def note_sent(message: Message, job: int) -> None:
    if is_retry(message):
        current_task.request.raftsched_retry_job = job


def job_of(task: Task) -> int:
    """Returns the job of the retry that the running task has sent, or 0."""
    return int(vars(task.request).get("raftsched_retry_job", 0))
