"""Mutants of the rules for job keys. The simulator and the reference model both run them."""

from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Any
from unittest import mock

from raftsched.state.rules.job_keys import places, replacing
from raftsched.state.rules.requests.idempotency_keys import Known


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
