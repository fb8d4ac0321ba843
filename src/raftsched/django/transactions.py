"""Tracks Django's transactions, and reports their savepoints, commits and rollbacks to the sends that wait for them.

`on_commit` alone cannot do that. Django drops a callback if an earlier one raises, keeps it after a rollback to a
savepoint of `transaction.savepoint()`, and hides a thread's connections from the coroutines that the thread runs. So
`install` wraps the methods that begin and end transactions. The wrappers do not change what those methods do.
"""

import contextlib
import functools
import logging
import os
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextvars import ContextVar
from typing import Protocol

import django
from django.db import DEFAULT_DB_ALIAS, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.dummy.base import DatabaseWrapper as DummyConnection
from django.db.transaction import Atomic, get_connection

from raftsched.common.private_apis import require_private_names

logger = logging.getLogger(__name__)

# Attributes that this module sets on a connection: its open Transaction, and, during `simulated_commits`, the number of
# on_commit callbacks that belong to the test.
_TRANSACTION = "_raftsched_transaction"
_TEST_CALLBACKS = "_raftsched_test_callbacks"
# Two values of libpq's PGTransactionStatusType, which both versions of psycopg report.
_PQTRANS_INTRANS = 2
_PQTRANS_INERROR = 3

# The transactions that began in this context. Coroutines inherit it, and so do the threads of asyncio and asgiref.
_begun: ContextVar[tuple["Transaction", ...]] = ContextVar("raftsched_transactions", default=())


class Pending(Protocol):
    """The sends that wait for one transaction, oldest first. The completion of a handler's step counts as one."""

    def __len__(self) -> int: ...

    def roll_back_to(self, count: int) -> None:
        """Drops all but the first `count` sends."""

    def prepare(self) -> None:
        """Is called just before the commit. An exception rolls an atomic block back."""

    def finish(self, *, may_raise: bool) -> None:
        """Is called after the transaction and its callbacks. The sends that remain by then are committed."""


class Transaction:
    """An application's outermost atomic block, or a manual transaction, which is one with autocommit turned off.

    The blocks that wrap a TestCase do not count: they never commit, and do not exist in production.

    Only the thread that owns the connection ends a transaction, but any thread may add a send. `lock` guards `is_open`
    and `pending` against that race. A manual transaction opens again if the database refuses to end it.
    """

    def __init__(self, connection: BaseDatabaseWrapper, *, is_manual: bool) -> None:
        self.connection = connection
        self.is_manual = is_manual
        # The number of atomic blocks at the beginning, including the transaction's own.
        self.depth = len(connection.atomic_blocks)
        self.pid = os.getpid()
        self._thread_id = threading.get_ident()
        self.lock = threading.Lock()
        self.is_open = True
        # None until the first send, and after the end.
        self.pending: Pending | None = None
        # The open savepoints, oldest first, each with the number of sends that precede it.
        self._savepoints: list[tuple[str, int]] = []

    @property
    def is_in_block(self) -> bool:
        """Whether the application is inside `atomic()`. That is false only in a manual transaction."""
        return _is_in_block(self.connection)

    @property
    def is_inherited(self) -> bool:
        """Whether the calling code, which found this transaction in its `contextvars` context, counts as inside it.

        That is true with one exception. With AUTOCOMMIT off in the settings, any query begins a transaction, even at
        import time. Outside `atomic()`, such a transaction counts only in its own thread. Otherwise it would cover all
        the requests or tasks that the process later runs in other threads.
        """
        is_implicit = not (self.connection.settings_dict["AUTOCOMMIT"] or self.is_in_block)
        return not is_implicit or self._thread_id == threading.get_ident()

    @property
    def awaits_capture(self) -> bool:
        """Whether only a test's `captureOnCommitCallbacks` runs this transaction's callbacks."""
        return _is_in_test(self.connection) and _TEST_CALLBACKS not in vars(self.connection)

    def add_savepoint(self, savepoint_id: str) -> None:
        with self.lock:
            self._savepoints.append((savepoint_id, len(self.pending or ())))

    def release_savepoint(self, savepoint_id: str) -> int:
        """Forgets the savepoint and all later ones, and returns the number of sends that precede it."""
        while self._savepoints:
            latest_id, count = self._savepoints.pop()
            if latest_id == savepoint_id:
                return count
        # The savepoint is a test's, and older than this transaction.
        return 0

    def roll_back_to(self, savepoint_id: str) -> None:
        count = self.release_savepoint(savepoint_id)
        # As in SQL, the savepoint itself stays.
        self._savepoints.append((savepoint_id, count))
        with self.lock:
            if self.pending is not None:
                self.pending.roll_back_to(count)

    @contextlib.contextmanager
    def ending(self, *, commits: bool) -> Iterator[Callable[[], None]]:
        """Surrounds the commit or rollback. Yields a function that the caller must call just before that statement."""
        del vars(self.connection)[_TRANSACTION]
        with self.lock:
            self.is_open = False
            pending, self.pending = self.pending, None
        if pending is None:
            yield lambda: None
            return
        # After a failed statement, PostgreSQL turns a COMMIT into a rollback, and Django does not notice.
        if not commits or _libpq_status(self.connection) == _PQTRANS_INERROR:
            pending.roll_back_to(0)
        # An exception may come from the commit, or from an on_commit callback after a successful commit. To distinguish
        # the two, a callback that records the commit is inserted before the application's callbacks.
        commits_seen: list[bool] = []
        if not self.is_manual:
            # The callbacks of a test must keep their positions, by which `captureOnCommitCallbacks` finds its own.
            first = vars(self.connection).get(_TEST_CALLBACKS) if _is_in_test(self.connection) else 0
            if first is not None:
                self.connection.run_on_commit.insert(first, (set(), lambda: commits_seen.append(True), False))
        try:
            yield pending.prepare
        except BaseException:
            if self.is_manual and commits and _is_in_sql_transaction(self.connection):
                # The commit failed, but the database's transaction is still open. The sends keep waiting, because the
                # program may repeat the commit, as after SQLite's "database is locked".
                vars(self.connection)[_TRANSACTION] = self
                with self.lock:
                    self.is_open, self.pending = True, pending
                raise
            if not commits_seen:
                pending.roll_back_to(0)
            pending.finish(may_raise=False)
            raise
        pending.finish(may_raise=True)


def callers_connections() -> Sequence[BaseDatabaseWrapper]:
    """Returns the default connection of the caller's thread or coroutine, and the others that it has used.

    Django's lookup is slow, so a send makes it once, and passes the result to the functions below.
    """
    default = connections[DEFAULT_DB_ALIAS]
    return connections.all(initialized_only=True) if len(connections.settings) > 1 else [default]


def open_transactions(used: Sequence[BaseDatabaseWrapper]) -> list[Transaction]:
    """Returns the transactions around the caller: those of its connections, and those that its context inherited."""
    own = filter(None, map(_transaction_of, used))
    inherited = (transaction for transaction in _begun.get() if transaction.is_inherited)
    return [transaction for transaction in dict.fromkeys((*inherited, *own)) if transaction.is_open]


def disconnected_without_autocommit(used: Sequence[BaseDatabaseWrapper]) -> Iterator[BaseDatabaseWrapper]:
    """Yields the caller's connections that have autocommit off, but no Transaction, because they are not open.

    Of the databases that the caller has yet to use, only the default one counts, as it does for `on_commit`.
    """
    for connection in used:
        is_unopened_default = connection.connection is None and connection.alias == DEFAULT_DB_ALIAS
        was_closed = connection.closed_in_transaction and _is_in_block(connection) and not _transaction_of(connection)
        if was_closed or (is_unopened_default and not connection.settings_dict["AUTOCOMMIT"]):
            yield connection


def untracked_transaction(used: Sequence[BaseDatabaseWrapper]) -> BaseDatabaseWrapper | None:
    """Returns a connection of the caller on which SQL or the driver began a transaction that Django does not know."""
    for connection in used:
        if connection.autocommit and not connection.in_atomic_block and _is_in_sql_transaction(connection):
            return connection
    return None


@contextlib.contextmanager
def simulated_commits() -> Iterator[None]:
    """Runs the on_commit callbacks that are registered in the `with` block, although a TestCase never commits.

    They run when the application's outermost atomic block ends, and at the latest when the `with` block ends. Outside a
    TestCase this does nothing.
    """
    with contextlib.ExitStack() as stack:
        for connection in connections.all(initialized_only=True):
            if _is_in_test(connection) and _transaction_of(connection) is None:
                vars(connection)[_TEST_CALLBACKS] = len(connection.run_on_commit)
                stack.callback(vars(connection).pop, _TEST_CALLBACKS)
                stack.callback(_simulate_commit, connection)
        yield


@functools.cache
def install() -> None:
    """Wraps Django's methods, once per process. Raises NotInstalled if Django lacks what this module reads."""
    require = functools.partial(
        require_private_names,
        feature="raftsched.django",
        library=f"Django {django.__version__}",
        advice="pip install 'django>=5.2,<6.2'",
    )
    require(Atomic(None, savepoint=True, durable=False), ["_from_testcase"])
    require(
        DummyConnection({}),
        [
            "atomic_blocks",
            "closed_in_transaction",
            "commit_on_exit",
            "in_atomic_block",
            "needs_rollback",
            "run_on_commit",
        ],
    )
    _wrap(Atomic, "__enter__", _enter_block)
    _wrap(Atomic, "__exit__", _exit_block)
    _wrap(BaseDatabaseWrapper, "savepoint", _savepoint)
    _wrap(BaseDatabaseWrapper, "savepoint_commit", _savepoint_commit)
    _wrap(BaseDatabaseWrapper, "savepoint_rollback", _savepoint_rollback)
    _wrap(BaseDatabaseWrapper, "set_autocommit", _set_autocommit)
    _wrap(BaseDatabaseWrapper, "commit", functools.partial(_commit_or_rollback, commits=True))
    _wrap(BaseDatabaseWrapper, "rollback", functools.partial(_commit_or_rollback, commits=False))
    _wrap(BaseDatabaseWrapper, "close", functools.partial(_end_manual, commits=False))


def _wrap(owner: type, name: str, wrapper: Callable[..., object]) -> None:
    """Replaces a method with `wrapper`, which gets the original method as its first argument."""
    original = getattr(owner, name)

    @functools.wraps(original)
    def method(*args: object, **kwargs: object) -> object:
        return wrapper(original, *args, **kwargs)

    setattr(owner, name, method)


def _enter_block(original: Callable[..., object], block: Atomic) -> object:
    entered = original(block)
    connection = get_connection(block.using)
    *outer, _ = connection.atomic_blocks
    is_outermost = connection.commit_on_exit and all(map(_is_from_test, outer)) and not _is_from_test(block)
    if is_outermost:
        _begin(connection, is_manual=False)
    return entered


def _exit_block(
    original: Callable[..., object], block: Atomic, exc_type: object, exc_value: object, traceback: object
) -> object:
    connection = get_connection(block.using)
    transaction = _transaction_of(connection)
    if transaction is None or transaction.is_manual or len(connection.atomic_blocks) > transaction.depth:
        return original(block, exc_type, exc_value, traceback)
    commits = exc_type is None and not connection.needs_rollback and not connection.closed_in_transaction
    with transaction.ending(commits=commits) as prepare:
        try:
            prepare()
        except BaseException:
            original(block, *sys.exc_info())
            raise
        exited = original(block, exc_type, exc_value, traceback)
        _simulate_commit(connection)
    return exited


def _savepoint(original: Callable[..., str | None], connection: BaseDatabaseWrapper) -> str | None:
    savepoint_id = original(connection)
    if savepoint_id is not None and (transaction := _transaction_of(connection)):
        transaction.add_savepoint(savepoint_id)
    return savepoint_id


def _savepoint_commit(original: Callable[..., None], connection: BaseDatabaseWrapper, sid: str) -> None:
    original(connection, sid)
    if connection.features.uses_savepoints and (transaction := _transaction_of(connection)):
        transaction.release_savepoint(sid)


def _savepoint_rollback(original: Callable[..., None], connection: BaseDatabaseWrapper, sid: str) -> None:
    original(connection, sid)
    if connection.features.uses_savepoints and (transaction := _transaction_of(connection)):
        transaction.roll_back_to(sid)


def _set_autocommit(
    original: Callable[..., None],
    connection: BaseDatabaseWrapper,
    autocommit: bool,
    force_begin_transaction_with_broken_autocommit: bool = False,
) -> None:
    # Only `atomic()` sets this flag, so the call belongs to an atomic block and begins no manual transaction.
    if force_begin_transaction_with_broken_autocommit:
        original(connection, autocommit, force_begin_transaction_with_broken_autocommit)
    elif autocommit:
        # SQLite and MySQL commit an open transaction at this point. PostgreSQL's driver raises.
        _commit_or_rollback(lambda _: original(connection, autocommit), connection, commits=True)
    else:
        original(connection, autocommit)
        _begin_manual(connection)


def _commit_or_rollback(original: Callable[..., None], connection: BaseDatabaseWrapper, *, commits: bool) -> None:
    if connection.in_atomic_block:
        # Django refuses the call, and the transaction continues.
        original(connection)
    else:
        _end_manual(original, connection, commits=commits)


def _end_manual(original: Callable[..., None], connection: BaseDatabaseWrapper, *, commits: bool) -> None:
    """Calls a method that ends the manual transaction, if there is one. The next one begins at once."""
    transaction = _transaction_of(connection)
    if transaction is None or not transaction.is_manual:
        original(connection)
        return
    try:
        with transaction.ending(commits=commits) as prepare:
            prepare()
            original(connection)
    finally:
        _begin_manual(connection)


def _begin_manual(connection: BaseDatabaseWrapper) -> None:
    is_connected = connection.connection is not None and not connection.closed_in_transaction
    if is_connected and not connection.autocommit and _transaction_of(connection) is None:
        _begin(connection, is_manual=True)


def _begin(connection: BaseDatabaseWrapper, *, is_manual: bool) -> None:
    transaction = vars(connection)[_TRANSACTION] = Transaction(connection, is_manual=is_manual)
    _begun.set((*(earlier for earlier in _begun.get() if earlier.is_open), transaction))


def _simulate_commit(connection: BaseDatabaseWrapper) -> None:
    """Within `simulated_commits`, removes and runs the callbacks that were registered there."""
    if (first := vars(connection).get(_TEST_CALLBACKS)) is None:
        return
    if connection.needs_rollback:
        del connection.run_on_commit[first:]
    while callbacks := connection.run_on_commit[first:]:
        del connection.run_on_commit[first:]
        for _, callback, is_robust in callbacks:
            try:
                callback()
            except Exception:
                if not is_robust:
                    raise
                logger.exception("the on_commit callback %r has failed", callback)


def _transaction_of(connection: BaseDatabaseWrapper) -> Transaction | None:
    transaction: Transaction | None = vars(connection).get(_TRANSACTION)
    return transaction


def _is_from_test(block: Atomic) -> bool:
    # An application's subclass may skip the constructor that sets the flag.
    return getattr(block, "_from_testcase", False)


def _is_in_block(connection: BaseDatabaseWrapper) -> bool:
    return not all(map(_is_from_test, connection.atomic_blocks))


def _is_in_test(connection: BaseDatabaseWrapper) -> bool:
    return any(map(_is_from_test, connection.atomic_blocks))


def _is_in_sql_transaction(connection: BaseDatabaseWrapper) -> bool:
    """Whether the driver reports an open transaction. Only those of SQLite and PostgreSQL are asked."""
    if connection.vendor == "sqlite":
        return connection.connection is not None and bool(connection.connection.in_transaction)
    return _libpq_status(connection) in (_PQTRANS_INTRANS, _PQTRANS_INERROR)


def _libpq_status(connection: BaseDatabaseWrapper) -> int | None:
    if connection.vendor != "postgresql" or connection.connection is None:
        return None
    status: int = connection.connection.info.transaction_status
    return status
