"""Mutants of the rules for children. The simulator and the reference model both run them."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any
from unittest import mock

from raftsched.state.rules.children import cleanups, steps, waiting
from raftsched.store.executions import families, journals, trees, winding_down


def forgets_an_early_wake_up() -> AbstractContextManager[Any]:
    """A parent stays suspended if its wait ended between CheckWait and the worker's report."""
    snooze = waiting.snooze

    def without_recheck(*arguments: Any) -> None:
        with mock.patch.object(families, "recheck_later", return_value=None):
            snooze(*arguments)

    return mock.patch.object(waiting, "snooze", without_recheck)


def forgets_the_key_of_a_spawn() -> AbstractContextManager[Any]:
    """A repeated call or a later attempt creates its list again."""
    return mock.patch.object(families, "spawn_of_key", return_value=None)


@contextmanager
def leaves_a_failure_unhandled() -> Iterator[None]:
    """A step can run again although the handler has gone on to its fallback."""
    with (
        mock.patch.object(journals, "unhandled", return_value=[]),
        mock.patch.object(steps, "_is_handled_at_once", return_value=False),
    ):
        yield


def leases_below_a_cancel() -> AbstractContextManager[Any]:
    """A descendant can be leased until the steps of the cancel reach it."""
    return mock.patch.object(trees, "are_cancelled", return_value=False)


def cleans_up_before_its_children() -> AbstractContextManager[Any]:
    """A flow's cleanups start while its children are still winding down."""
    return mock.patch.object(winding_down, "first_child", return_value=0)


def forgets_the_cleanups_in_a_new_round() -> AbstractContextManager[Any]:
    return mock.patch.object(cleanups, "hand_over")
