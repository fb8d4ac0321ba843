"""The payload of a task's job, and the rules by which a repeated request for that job is recognized.

A node compares the bytes and settings of two requests. For a task that is too strict: equal arguments can have
different JSON, and a release may change the task's own settings. `transport/repeats.py` applies the rules here.

A request may be stored, and sent later by another process such as the outbox's relay. So the rules travel inside the
Job message, in `wait_reason`. Nodes ignore that field in requests.
"""

import functools
import json
import weakref
from collections.abc import Collection
from typing import Any, Literal, NamedTuple, Protocol

from raftsched.v1 import job_pb2

# The keys and positions that lead to a part of a value.
Path = tuple[Any, ...]
# In a path: every item of a set, or every key of a mapping.
EVERY_ITEM = None
# Where a job's retry policy comes from: the application's default, one of the cluster's shorter defaults (see
# default_retry.py), or the job's settings. Outbox rows store these words.
RetrySource = Literal["usual", "quick", "own"]

# The metadata of the InvalidField for an argument that would only be converted, such as a date to a string. Stored
# jobs may have such arguments.
CONVERSION = {"change": "conversion"}

_PREFIX = "task:"


class RepeatRules(NamedTuple):
    """What a repeat of a task's request is compared by, besides the handler, the name and the schedule."""

    # The settings that `Task.using` gave, which must match. A label counts as "labels.KEY". All other settings come
    # from the task, and may differ.
    own_settings: tuple[str, ...] = ()
    # The arrays in the payload that stand for sets, so that their order does not matter.
    set_paths: tuple[Path, ...] = ()
    # Further fields that may differ, because the outbox's relay deducts from them the time that the job has waited in
    # the outbox.
    deducted: tuple[str, ...] = ()
    retry_source: RetrySource = "usual"


class TaskPayload(bytes):
    """The JSON of a task's arguments. It carries the job's RepeatRules, so that they travel with the JobSpec."""

    rules = RepeatRules()


class KnownTask(Protocol):
    def have_equal_arguments(self, payload: bytes, other: bytes) -> bool: ...

    def decode_result(self, result: bytes) -> Any: ...


# The tasks of this process by handler name, whose types compare arguments and decode the results of children. Of two
# tasks with one name, the entry is the task that was defined or called last.
known_tasks: weakref.WeakValueDictionary[str, KnownTask] = weakref.WeakValueDictionary()


def rules_of(payload: object) -> RepeatRules | None:
    """Returns the rules of a JobSpec's payload, or None if no task has made the payload."""
    return payload.rules if isinstance(payload, TaskPayload) else None


def retry_source_of(payload: object) -> RetrySource:
    """Returns the source of the retry policy of the JobSpec with this payload."""
    return payload.rules.retry_source if isinstance(payload, TaskPayload) else "own"


def attach_rules(job: job_pb2.Job, payload: object) -> job_pb2.Job:
    """Writes the payload's rules, if it has any, into the message of its job. Returns that message."""
    if (rules := rules_of(payload)) is not None:
        set_rules(job, rules)
    return job


def set_rules(job: job_pb2.Job, rules: RepeatRules) -> None:
    job.wait_reason = _text_of(rules)


@functools.lru_cache(maxsize=64)
def _text_of(rules: RepeatRules) -> str:
    return _PREFIX + json.dumps(rules, separators=(",", ":"))


def has_rules(job: job_pb2.Job) -> bool:
    return job.wait_reason.startswith(_PREFIX)


def attached_rules(job: job_pb2.Job) -> RepeatRules:
    """Reads what `attach_rules` has written. Items that a later release has appended are ignored."""
    settings, paths, deducted, *later = json.loads(job.wait_reason.removeprefix(_PREFIX))
    # Outbox rows that earlier releases wrote have no source, and no default policy.
    source: RetrySource = later[0] if later else "own" if job.HasField("retry") else "usual"
    return RepeatRules(tuple(settings), tuple(map(tuple, paths)), tuple(deducted), source)


def has_equal_arguments(job: job_pb2.Job, rules: RepeatRules, stored: job_pb2.Job) -> bool:
    """Whether the requested job calls the same task as the stored job, with equal arguments.

    A process that does not have the task compares the JSON, in any order of keys and of the items of sets. Only a
    process with the task's types can see that `Decimal("1.0")` equals `Decimal("1.00")`, or that an argument equals its
    default.
    """
    if job.handler != stored.handler:
        return False
    if job.payload == stored.payload:
        return True
    try:
        ours, theirs = (with_sorted_sets(json.loads(one.payload), set(rules.set_paths)) for one in (job, stored))
    except ValueError:
        return False
    if (task := known_tasks.get(job.handler)) is None:
        return bool(ours == theirs)
    payload, other = (json.dumps(tree).encode() for tree in (ours, theirs))
    return payload == other or task.have_equal_arguments(payload, other)


def with_sorted_sets(tree: Any, set_paths: Collection[Path], path: Path = ()) -> Any:
    """Returns parsed JSON in which the arrays at `set_paths` have an order that depends only on their items."""
    if isinstance(tree, dict):
        return {key: with_sorted_sets(branch, set_paths, (*path, key)) for key, branch in tree.items()}
    if not isinstance(tree, list):
        return tree
    if path not in set_paths:
        return [with_sorted_sets(branch, set_paths, (*path, at)) for at, branch in enumerate(tree)]
    return sorted((with_sorted_sets(branch, set_paths, (*path, EVERY_ITEM)) for branch in tree), key=sort_key)


def sort_key(tree: Any) -> tuple[int, Any]:
    """Orders the parsed JSON of a set's items."""
    if isinstance(tree, int | float):
        return 0, tree
    return (1, tree) if isinstance(tree, str) else (2, json.dumps(tree, sort_keys=True, default=repr))
