"""The labels of a schedule's job, through which workers of different code versions coordinate; see schedules.py."""

import hashlib
import secrets
from collections.abc import Collection, Iterable, Mapping
from enum import StrEnum

from raftsched.client.messages import convert
from raftsched.client.values import Job, JobSpec

PREFIX = "raftsched."
# The application that registered the schedule. Absent if it has no name.
APPLICATION = f"{PREFIX}application"
# The digests of the schedule's definitions, separated by spaces: the current definition first, then earlier ones.
DEFINITIONS = f"{PREFIX}definitions"
# Digests of a sample of the registering application's tasks, by which a renamed application recognizes its schedules.
TASKS = f"{PREFIX}tasks"
# A Vote, a space, and a random text that distinguishes it from earlier votes.
VOTE = f"{PREFIX}vote"
# Present only on a job that was created to carry a pause over, until it gets its real schedule. The value is the note.
PAUSE = f"{PREFIX}pause"

VALUE_MAX_LENGTH = 200
# So many digests fit into one label.
_MAX_DIGESTS = 20


class Vote(StrEnum):
    """What a worker wants to happen to a schedule."""

    KEEP = "keep"
    CHANGE = "change"
    REMOVE = "remove"

    def label(self) -> str:
        return f"{self} {secrets.token_hex(4)}"


def vote_of(job: Job) -> str:
    """Returns the job's Vote, or "" if it has none."""
    return job.labels.get(VOTE, "").partition(" ")[0]


def own_labels(job: Job) -> dict[str, str]:
    """Returns those of the job's labels that this module defines."""
    return {key: job.labels[key] for key in (APPLICATION, DEFINITIONS, TASKS, VOTE) if key in job.labels}


def definition(spec: JobSpec) -> str:
    """Returns a digest of the spec, which is the same in every process."""
    return _digest(convert.job_message(spec, "").SerializeToString(deterministic=True))


def definitions_of(job: Job | None) -> list[str]:
    return job.labels.get(DEFINITIONS, "").split() if job else []


def new_labels(spec: JobSpec, stored: Job | None, application: str, tasks: Collection[str]) -> Mapping[str, str]:
    """Returns the labels with which an application registers `spec` in place of `stored`."""
    definitions = [*dict.fromkeys([definition(spec), *definitions_of(stored)])][:_MAX_DIGESTS]
    # The smallest digests are a sample that changes little when tasks are added or deleted.
    labels = {DEFINITIONS: " ".join(definitions), TASKS: " ".join(sorted(tasks)[:_MAX_DIGESTS])}
    return labels | {APPLICATION: application} if application else labels


def task_digests(names: Iterable[str]) -> set[str]:
    """Returns a digest of each task's package and function. Moving a task within its package keeps the digest."""
    return {_digest(f"{package_of(name)} {name.rpartition('.')[2]}".encode()) for name in names}


def package_of(task: str) -> str:
    """Returns the package that contains a task's module, or the module itself if it is in no package.

    That is "shop" for both "shop.tasks.bill" and "shop.bill".
    """
    module = task.rpartition(".")[0]
    return module.rpartition(".")[0] or module


def _digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:8]
