"""Manages Django's database connections around each attempt, and snoozes executions during a database outage."""

import asyncio
import contextlib
import logging
import threading
import time
import weakref
from collections import deque
from types import TracebackType

from asgiref.sync import AsyncToSync, ThreadSensitiveContext, sync_to_async
from django.db import Error, InterfaceError, OperationalError, connections
from django.db.backends.base.base import BaseDatabaseWrapper

from raftsched.client.context import Context
from raftsched.client.outcomes import Snooze

logger = logging.getLogger(__name__)

OUTAGE_SNOOZE_S = 2.0
# At most this many threads of a process keep their connections between attempts, whatever CONN_MAX_AGE allows.
MAX_PERSISTENT_THREADS = 10
_WARNING_INTERVAL_S = 10.0

_persistent_threads: "weakref.WeakSet[threading.Thread]" = weakref.WeakSet()
_persistent_threads_lock = threading.Lock()
# The ids of the latest executions that were snoozed for a lost connection although their database was reachable. These
# are not snoozed again for that reason; see `snooze_for_outage`.
_snoozed_once: deque[int] = deque(maxlen=1_000)
_next_warning_s: dict[str, float] = {}


class ConnectionMiddleware:
    """Worker middleware that checks and closes connections around an attempt, as Django does around a request."""

    def __init__(self, context: Context) -> None:
        self._context = context
        # Connections that are already in a transaction before the attempt belong to a test, and are left untouched.
        self._test_connections: list[BaseDatabaseWrapper] = []

    def __enter__(self) -> None:
        self._test_connections = [connection for connection in _opened() if connection.in_atomic_block]
        for connection in self._attempt_connections():
            connection.close_if_unusable_or_obsolete()
            # With the health check, the first query replaces a connection that has died since the last attempt.
            connection.health_check_enabled = True
            connection.errors_occurred = False
            connection.queries_log.clear()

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
        if _is_reachable(connection):
            if context.execution_id in _snoozed_once:
                continue
            _snoozed_once.append(context.execution_id)
        reason = f"the database {connection.alias!r} is unavailable: {error}"
        _warn_rate_limited(connection.alias, reason)
        raise Snooze(OUTAGE_SNOOZE_S, reason) from error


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


def _is_reachable(connection: BaseDatabaseWrapper) -> bool:
    _close(connection)
    try:
        # After a database restart, psycopg's pool is full of dead connections, which `check` discards.
        if check_pool := getattr(getattr(connection, "pool", None), "check", None):
            check_pool()
        connection.ensure_connection()
    except Error:
        return False
    return connection.is_usable()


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
            connection.close_if_unusable_or_obsolete()
        else:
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
