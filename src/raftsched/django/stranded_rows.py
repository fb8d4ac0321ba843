"""Warns of outbox rows that no worker's relay sends, because OUTBOX is off or OUTBOX_DATABASE names another database.

The rows are only reported. A table that the settings do not name may belong to another project, with another cluster.
"""

import contextlib
import logging
import threading
from collections.abc import Iterator

from django.db import Error, connections, router

from raftsched.django.models import OutboxRow
from raftsched.django.outbox import all_rows
from raftsched.django.settings import settings
from raftsched.outbox.table import TABLE_NAME

logger = logging.getLogger(__name__)

# During a rollout, processes with the earlier settings still write rows after a worker has started. The pause between
# two checks therefore starts short, and doubles.
_FIRST_PAUSE_S = 5.0
_LONGEST_PAUSE_S = 3_600.0


@contextlib.contextmanager
def watching_for_stranded_rows() -> Iterator[None]:
    """Calls `warn_of_stranded_rows` repeatedly in a thread, for the duration of a `with` block."""
    stop = threading.Event()
    if _unserved_databases():
        threading.Thread(target=_watch, args=(stop,), name="raftsched-stranded-rows", daemon=True).start()
    try:
        yield
    finally:
        stop.set()


def warn_of_stranded_rows() -> None:
    """Logs a warning for each database whose outbox table has waiting rows, and is not served by the workers."""
    for database in _unserved_databases():
        try:
            count = _count_stranded(database)
        except Error as error:
            logger.info("the database %r could not be checked for rows that wait for a relay: %s", database, error)
            continue
        if count:
            logger.warning(
                "jobs wait in the outbox of the database %r (rows: %d), which this worker's settings do not enable;"
                " send them with `manage.py raftsched_outbox --database %s relay`",
                database,
                count,
                database,
            )


def _watch(stop: threading.Event) -> None:
    pause_s = 0.0
    while not stop.wait(pause_s):
        warn_of_stranded_rows()
        connections.close_all()
        pause_s = min(max(2 * pause_s, _FIRST_PAUSE_S), _LONGEST_PAUSE_S)


def _unserved_databases() -> list[str]:
    served = settings().outbox_database if settings().outbox else None
    return [
        database
        for database, keys in connections.settings.items()
        if database != served
        and keys["ENGINE"] != "django.db.backends.dummy"
        and router.allow_migrate_model(database, OutboxRow)
    ]


def _count_stranded(database: str) -> int:
    if TABLE_NAME not in connections[database].introspection.table_names():
        return 0
    waiting = all_rows(database).filter(due_ms__isnull=False)
    newest = waiting.order_by("id").values("id", "request_id").last()
    # If the configured outbox has the same row, this database is taken to be its read replica, and nothing is stranded.
    if newest is None or (settings().outbox and all_rows().filter(**newest).exists()):
        return 0
    return waiting.count()
