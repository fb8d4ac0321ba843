"""The interface through which a framework, such as Django, makes steps agree with its database transactions."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext


class Writes:
    """What one step has written. This base class stands for nothing."""

    def defer(self, _on_commit: Callable[[], None], _on_rollback: Callable[[], None], /) -> bool:
        """Returns whether the writes are still uncommitted. One of the functions is then called later."""
        return False


class Transactions:
    """The transactions of a framework. This base class knows none."""

    def open_block(self) -> str:
        """Describes the transaction block around the caller; empty if there is none."""
        return ""

    def watching(self) -> AbstractContextManager[Writes]:
        """Surrounds the call of a step's function."""
        return nullcontext(Writes())


# A framework's integration replaces this object at startup.
installed = Transactions()
