"""The labels of a schedule's job, through which workers of different code versions coordinate; see votes.py."""

import hashlib
import secrets
from collections.abc import Collection, Iterable, Mapping
from enum import StrEnum

from raftsched.client.messages import convert
from raftsched.client.tasks.names import package_of
from raftsched.client.types.values import Job, JobSpec

PREFIX = "raftsched."
# The application that registered the schedule. Absent if it has no name.
APPLICATION = f"{PREFIX}application"
# The digests of the schedule's definitions, separated by spaces: the current definition first, then earlier ones.
DEFINITIONS = f"{PREFIX}definitions"
# Digests of a sample of the registering application's tasks, by which a renamed application recognizes its schedules.
TASKS = f"{PREFIX}tasks"
# A Vote, a space, and a random text that distinguishes it from earlier votes.
VOTE = f"{PREFIX}vote"
# Present only on the placeholder job that restores the pause of a removed schedule, until that job gets its real
# schedule. The value is the pause's note.
PAUSE = f"{PREFIX}pause"

# The nodes' limits for labels.
_LABELS_MAX_COUNT = 32
VALUE_MAX_LENGTH = 200
_DIGEST_LENGTH = 8
# This many digests fit into one label.
_MAX_DEFINITIONS = 20
_MAX_TASKS = 15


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


def has_room_for_vote(job: Job) -> bool:
    return VOTE in job.labels or len(job.labels) < _LABELS_MAX_COUNT


def own_labels(job: Job) -> dict[str, str]:
    """Returns those of the job's labels that this module defines."""
    return {key: job.labels[key] for key in (APPLICATION, DEFINITIONS, TASKS, VOTE) if key in job.labels}


def definition(spec: JobSpec) -> str:
    """Returns a digest of the spec, which is the same in every process."""
    return _digest(convert.job_message(spec, "").SerializeToString(deterministic=True))


def definitions_of(job: Job | None) -> list[str]:
    return job.labels.get(DEFINITIONS, "").split() if job else []


def new_labels(spec: JobSpec, stored: Job | None, application: str, tasks: Collection[str]) -> Mapping[str, str]:
    """Returns the labels with which an application registers `spec` in place of `stored`.

    A job's labels are limited in number. The task's own labels take precedence, and one label is reserved for a vote.
    This module's other labels are left out if they do not fit.
    """
    definitions = [*dict.fromkeys([definition(spec), *definitions_of(stored)])][:_MAX_DEFINITIONS]
    # The smallest digests are a sample that changes little when tasks are added or deleted.
    labels = {DEFINITIONS: " ".join(definitions), TASKS: " ".join(sorted(tasks)[:_MAX_TASKS])}
    if application:
        labels[APPLICATION] = application
    room = max(0, _LABELS_MAX_COUNT - len(spec.labels or {}) - 1)
    return dict([*labels.items()][:room])


def task_digests(names: Iterable[str]) -> set[str]:
    """Returns for each task a digest of its package and function, followed by a short digest of its whole name."""
    return {
        _digest(f"{package_of(name)} {name.rpartition('.')[2]}".encode()) + _digest(name.encode())[:4] for name in names
    }


def shares_task(job: Job, tasks: Collection[str], application: str) -> bool:
    """Whether the code that registered the job had one of the tasks with these digests.

    A task that has moved to another module of its package matches only if the application's name is the same, because
    two applications in one package often both have a function such as `clean_up`.
    """
    length = _DIGEST_LENGTH if job.labels.get(APPLICATION, "") == application else None
    return not {one[:length] for one in tasks}.isdisjoint(one[:length] for one in job.labels.get(TASKS, "").split())


def _digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:_DIGEST_LENGTH]
