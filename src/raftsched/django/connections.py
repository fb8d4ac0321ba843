"""Manages Django's database connections around each attempt, and snoozes executions during a database outage."""

import asyncio
import contextlib
import logging
import re
import threading
import time
import weakref
from collections import deque
from dataclasses import dataclass, field
from types import TracebackType
from typing import NoReturn

from asgiref.sync import AsyncToSync, ThreadSensitiveContext, sync_to_async
from django.db import Error, InterfaceError, OperationalError, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from django.dispatch import receiver

from raftsched.client.context import Context
from raftsched.client.outcomes import Snooze
from raftsched.django.transactions import simulated_commits

logger = logging.getLogger(__name__)

OUTAGE_SNOOZE_S = 2.0
# Once a database has been unreachable for this long, its errors count as failures. A wrong host or port looks like an
# outage, and must not keep jobs waiting for ever.
MAX_OUTAGE_S = 3_600.0
# At most this many threads of a process keep their connections between attempts, whatever CONN_MAX_AGE allows.
MAX_PERSISTENT_THREADS = 10
_WARNING_INTERVAL_S = 10.0
# An outage that no attempt has met for this long is forgotten, because the database may have been up meanwhile.
_FORGET_OUTAGE_AFTER_S = 600.0
_MAX_SNOOZED_PER_OUTAGE = 100_000
# How PostgreSQL and MySQL refuse a wrong database, user or password. The text is matched because libpq gives no
# SQLSTATE for a failure to connect.
_WRONG_SETTINGS = re.compile(
    r"does not exist|authentication failed|no password supplied|pg_hba\.conf|not permitted to log in"
    r"|permission denied for database|Unknown database|Access denied"
)


@dataclass(slots=True)
class _Outage:
    """A time during which this process cannot connect to a database. Times are read from the monotonic clock."""

    began_s: float
    last_seen_s: float
    # The idempotency keys of the executions that the outage has snoozed. Their handlers are not called again while it
    # lasts, because each call would repeat whatever the handler does before its first query.
    snoozed: set[str] = field(default_factory=set)


_persistent_threads: "weakref.WeakSet[threading.Thread]" = weakref.WeakSet()
_persistent_threads_lock = threading.Lock()
# The idempotency keys of the latest executions that were snoozed for a lost connection although their database was
# reachable. These are not snoozed again for that reason; see `snooze_for_outage`.
_snoozed_once: deque[str] = deque(maxlen=1_000)
# The outages by database alias. Any attempt's thread adds one, and a new connection that works removes it.
_outages: dict[str, _Outage] = {}
_next_warning_s: dict[str, float] = {}


class ConnectionMiddleware:
    """Worker middleware that checks and closes connections around an attempt, as Django does around a request."""

    def __init__(self, context: Context) -> None:
        self._context = context
        # Connections that are already in a transaction before the attempt belong to a test, and are left untouched.
        self._test_connections: list[BaseDatabaseWrapper] = []
        self._test_commits = contextlib.ExitStack()

    def __enter__(self) -> None:
        self._test_connections = [connection for connection in _opened() if connection.in_atomic_block]
        for connection in self._attempt_connections():
            _close_if_obsolete(connection)
            # With the health check, the first query replaces a connection that has died since its last use.
            connection.health_check_enabled = True
            connection.health_check_done = False
            connection.errors_occurred = False
            connection.queries_log.clear()
        for alias, outage in list(_outages.items()):
            if self._context.run_idempotency_key in outage.snoozed and (error := _reconnect(connections[alias])):
                _snooze_if_temporary(self._context, connections[alias], error)
        self._test_commits.enter_context(simulated_commits())

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._finish(error, may_keep=True)

    async def __aenter__(self) -> None:
        """Gives the attempt a dedicated thread for the ORM, so that a slow query does not block other coroutines."""
        async with contextlib.AsyncExitStack() as stack:
            # An asynchronous Django test runs its ORM calls in one thread of asgiref, which has the test's transaction.
            # In such a test the attempt gets no dedicated thread, since it would not see the test's data there.
            if asyncio.get_running_loop() not in AsyncToSync.loop_thread_executors:
                await stack.enter_async_context(ThreadSensitiveContext())
            await sync_to_async(self.__enter__)()
            self._own_thread = stack.pop_all()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        async with self._own_thread:
            await sync_to_async(self._finish)(error, may_keep=False)

    def _attempt_connections(self) -> list[BaseDatabaseWrapper]:
        return [connection for connection in _opened() if connection not in self._test_connections]

    def _finish(self, error: BaseException | None, *, may_keep: bool) -> None:
        try:
            self._test_commits.close()
            snooze_for_outage(self._context, error)
        finally:
            for connection in self._attempt_connections():
                _release(connection, may_keep=may_keep)


def snooze_for_outage(context: Context, error: BaseException | None) -> None:
    """Raises Snooze, which uses no attempt, if the handler's error was caused by a lost database connection.

    If the database is reachable again at once, the handler itself may be what breaks the connection, and would be
    snoozed forever. In that case an execution is snoozed only once, and its further errors count as failures.
    """
    if not isinstance(error, OperationalError | InterfaceError):
        return
    for connection in filter(_is_lost, _opened()):
        if connect_error := _reconnect(connection):
            _snooze_if_temporary(context, connection, connect_error)
        elif context.run_idempotency_key not in _snoozed_once:
            _snoozed_once.append(context.run_idempotency_key)
            _snooze(connection, error)


def _snooze_if_temporary(context: Context, connection: BaseDatabaseWrapper, connect_error: Exception) -> None:
    """Raises Snooze for a failure to connect, unless the settings are wrong or the outage has lasted too long."""
    # SQLite has no server that could come back.
    if connection.vendor == "sqlite" or _WRONG_SETTINGS.search(str(connect_error)):
        return
    now_s = time.monotonic()
    outage = _outages.setdefault(connection.alias, _Outage(now_s, now_s))
    if now_s - outage.last_seen_s > _FORGET_OUTAGE_AFTER_S:
        outage.began_s = now_s
    outage.last_seen_s = now_s
    if now_s - outage.began_s < MAX_OUTAGE_S:
        if len(outage.snoozed) < _MAX_SNOOZED_PER_OUTAGE:
            outage.snoozed.add(context.run_idempotency_key)
        _snooze(connection, connect_error)


def _snooze(connection: BaseDatabaseWrapper, error: BaseException) -> NoReturn:
    reason = f"the database {connection.alias!r} is unavailable: {error}"
    _warn_rate_limited(connection.alias, reason)
    raise Snooze(OUTAGE_SNOOZE_S, reason) from error


@receiver(connection_created)
def _end_outage(connection: BaseDatabaseWrapper, **_: object) -> None:
    # A proxy such as PgBouncer accepts connections while its database is down, so the outage ends only once a query
    # succeeds.
    if connection.alias in _outages and connection.is_usable():
        _outages.pop(connection.alias, None)


def _opened() -> list[BaseDatabaseWrapper]:
    return list(connections.all(initialized_only=True))


def _is_lost(connection: BaseDatabaseWrapper) -> bool:
    """Whether a database error has occurred on the connection, and the connection has died.

    The class of the error does not show that: a deadlock or a statement timeout raises OperationalError too, but leaves
    the connection usable. A connection that is still inside `atomic()` never counts as lost.
    """
    if not connection.errors_occurred or connection.in_atomic_block:
        return False
    return connection.connection is None or not connection.is_usable()


def _reconnect(connection: BaseDatabaseWrapper) -> Exception | None:
    """Replaces the connection with a new one. Returns the error if the database is unreachable."""
    _close(connection)
    check_pool = getattr(getattr(connection, "pool", None), "check", None)
    try:
        # After a database restart, psycopg's pool is full of dead connections, which `check` discards.
        if check_pool:
            check_pool()
        connection.ensure_connection()
    except Error as error:
        return (_error_without_pool(connection) if check_pool else None) or error
    return None if connection.is_usable() else OperationalError("a new connection was closed at once")


def _error_without_pool(connection: BaseDatabaseWrapper) -> Exception | None:
    """Connects directly, and returns the error if that fails. A pool reports only a timeout, whatever the cause."""
    try:
        with connection.wrap_database_errors:
            connection.Database.connect(**connection.get_connection_params()).close()  # type: ignore[attr-defined]
    except Error as error:
        return error
    return None


def _warn_rate_limited(alias: str, reason: str) -> None:
    """Logs at most one warning per interval and database, because a whole backlog may be snoozed within seconds."""
    now_s = time.monotonic()
    if now_s >= _next_warning_s.get(alias, now_s):
        _next_warning_s[alias] = now_s + _WARNING_INTERVAL_S
        logger.warning("executions are snoozed, because %s", reason)


def _release(connection: BaseDatabaseWrapper, *, may_keep: bool) -> None:
    if connection.in_atomic_block:
        # The handler has left a transaction open. The connection object would refuse every later query, so it is
        # discarded.
        _close(connection)
        del connections[connection.alias]
    elif connection.connection is not None:
        if may_keep and connection.settings_dict["CONN_MAX_AGE"] != 0 and _may_keep():
            _close_if_obsolete(connection)
        else:
            _close(connection)


def _close_if_obsolete(connection: BaseDatabaseWrapper) -> None:
    """Closes a connection that has outlived CONN_MAX_AGE, or whose autocommit mode was changed and not restored.

    Django's `close_if_unusable_or_obsolete` is avoided, because it counts as a use of the database, which a test may
    have blocked.
    """
    is_expired = connection.close_at is not None and time.monotonic() >= connection.close_at
    is_changed = connection.autocommit != connection.settings_dict["AUTOCOMMIT"]
    if connection.connection is not None and (is_expired or is_changed):
        _close(connection)


def _close(connection: BaseDatabaseWrapper) -> None:
    # Django drops the connection even if the driver raises because it is broken.
    with contextlib.suppress(Error):
        connection.close()


def _may_keep() -> bool:
    thread = threading.current_thread()
    with _persistent_threads_lock:
        if len(_persistent_threads) < MAX_PERSISTENT_THREADS:
            _persistent_threads.add(thread)
        return thread in _persistent_threads
