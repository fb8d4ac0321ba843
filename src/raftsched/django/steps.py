"""Makes a handler's steps agree with Django's transactions: a step that has written counts only after the commit."""

import contextlib
import re
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import Any

from raftsched.client.flows.transactions import Transactions, Writes
from raftsched.django.deferred import defer_step
from raftsched.django.transactions import Transaction, callers_connections, open_transactions

# The statements that write nothing, after any comments. A SELECT of a function that writes is not recognized.
_READS = re.compile(
    r"(?:[\s(]|/\*.*?\*/|--[^\n]*)*+(?:SELECT|SHOW|SET|BEGIN|SAVEPOINT|RELEASE|ROLLBACK|PRAGMA"
    r"|WITH(?!.*\b(?:INSERT|(?<!FOR )UPDATE|DELETE|MERGE)\b))\b",
    re.IGNORECASE | re.DOTALL,
)

# The steps around the caller. Concurrent steps may share a connection.
_watching: ContextVar[tuple["_StepWrites", ...]] = ContextVar("raftsched_step_writes", default=())


class StepTransactions(Transactions):
    def open_block(self) -> str:
        blocks = (one for one in open_transactions(callers_connections()) if one.is_in_block)
        return next((f"atomic() of the database {one.connection.alias!r}" for one in blocks), "")

    @contextlib.contextmanager
    def watching(self) -> Iterator[Writes]:
        writes, used = _StepWrites(), callers_connections()
        awaiting = {one: _awaiting_commit(one) for one in open_transactions(used)}
        # With AUTOCOMMIT off, the step's own first query begins a transaction.
        watched = {one.connection for one in awaiting} | {one for one in used if not one.settings_dict["AUTOCOMMIT"]}
        with contextlib.ExitStack() as stack:
            stack.callback(_watching.reset, _watching.set((*_watching.get(), writes)))
            for connection in watched:
                connection.execute_wrappers.append(writes.execute)
                stack.callback(connection.execute_wrappers.remove, writes.execute)
            yield writes
        writes.transactions.update(one for one, count in awaiting.items() if _awaiting_commit(one) > count)


class _StepWrites(Writes):
    """The transactions in which a step has written a row, sent a job or registered an on_commit callback."""

    def __init__(self) -> None:
        self.transactions: set[Transaction] = set()

    def execute(self, execute: Callable[..., Any], sql: object, params: object, many: bool, about: Any) -> Any:
        """A wrapper for Django's `execute_wrappers`."""
        result = execute(sql, params, many, about)
        if self in _watching.get() and not (isinstance(sql, str) and _READS.match(sql)):
            connection = about["connection"]
            self.transactions.update(one for one in open_transactions([connection]) if one.connection is connection)
        return result

    def defer(self, on_commit: Callable[[], None], on_rollback: Callable[[], None], /) -> bool:
        return defer_step(on_commit, on_rollback, list(self.transactions))


def _awaiting_commit(transaction: Transaction) -> int:
    return len(transaction.pending or ()) + len(transaction.connection.run_on_commit)
