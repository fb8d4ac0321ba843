"""Mutants of the rules for job keys. The simulator and the reference model both run them."""

from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Any
from unittest import mock

from raftsched.state.rules.job_keys import places, replacing
from raftsched.state.rules.requests.idempotency_keys import Known
from raftsched.store.executions import families, superseded
from raftsched.store.jobs import key_holders


def overtakes_the_job_ahead() -> AbstractContextManager[Any]:
    """A job becomes ready when it fires, even if another job of its key has begun."""
    return mock.patch.object(places, "admit", lambda _context, new: new)


def keeps_the_old_arguments() -> AbstractContextManager[Any]:
    """A send is merged into the waiting job, but does not change it."""
    return mock.patch.object(replacing, "replace", return_value=None)


def forgets_that_a_send_was_merged() -> AbstractContextManager[Any]:
    """The response to a repeated request says that its jobs are new."""
    unpack = Known.unpack
    return mock.patch.object(Known, "unpack", lambda value: replace(unpack(value), merged=()))


def never_releases_the_waiting_job() -> AbstractContextManager[Any]:
    """A job stays deferred after the job ahead of it has ended."""
    leave = places.leave

    def without_release(*arguments: Any) -> None:
        with mock.patch.object(places, "is_deferred", return_value=False):
            leave(*arguments)

    return mock.patch.object(places, "leave", without_release)


def frees_the_key_of_a_stopping_handler() -> AbstractContextManager[Any]:
    """The next job of a key does not wait for a cancelled handler."""
    rows = key_holders.StoppingHandler.rows
    return mock.patch.object(key_holders.StoppingHandler, "rows", lambda handler: rows(handler._replace(root=b"")))


def frees_the_key_at_the_end_of_a_parent() -> AbstractContextManager[Any]:
    """The next job of a key waits for nothing in the tree of a parent that has ended."""
    holding_jobs = key_holders.holding_jobs

    def without_parents(reads: Any, digest: bytes) -> list[int]:
        return [job for job in holding_jobs(reads, digest) if not any(families.of_job(reads, job))]

    return mock.patch.object(key_holders, "holding_jobs", without_parents)


def replays_outdated_dead_letters() -> AbstractContextManager[Any]:
    """A bulk replay ignores the newer jobs of a key."""
    return mock.patch.object(superseded, "outdated_by", return_value=0)
