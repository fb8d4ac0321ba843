"""The outbox's table. `outbox/table.py` explains the columns."""

from typing import Any, ClassVar

from django.core import checks
from django.db import connections, models

from raftsched.django.settings import settings
from raftsched.model.limits import REQUEST_ID_MAX_LENGTH
from raftsched.outbox.table import CLAIM_LENGTH, HANDLER_LENGTH, TABLE_NAME


class OutboxRow(models.Model):
    """A job that waits to be sent to the cluster by a relay (`outbox/relay.py`)."""

    objects: ClassVar["models.Manager[OutboxRow]"]

    id = models.BigAutoField(primary_key=True)
    request_id = models.CharField(max_length=REQUEST_ID_MAX_LENGTH)
    handler = models.CharField(max_length=HANDLER_LENGTH)
    job = models.BinaryField()
    written_ms = models.BigIntegerField()
    due_ms = models.BigIntegerField(null=True)
    claim = models.CharField(max_length=CLAIM_LENGTH, null=True)
    first_claimed_ms = models.BigIntegerField(null=True)
    error = models.TextField(null=True)

    class Meta:
        db_table = TABLE_NAME
        default_permissions = ()

    @classmethod
    def check(cls, **kwargs: Any) -> list[checks.CheckMessage]:
        """Adds the outbox's warnings to Django's system checks."""
        return [*super().check(**kwargs), *(_sqlite_warnings(settings().outbox_database) if settings().outbox else ())]


def _sqlite_warnings(database: str) -> list[checks.CheckMessage]:
    """Returns a warning if the database is an SQLite file whose transactions use the default mode, DEFERRED.

    SQLite fails such a transaction, without waiting, if it reads and then writes while a relay writes.
    """
    connection = connections[database]
    if connection.vendor != "sqlite" or connection.is_in_memory_db():  # type: ignore[attr-defined]
        return []
    if str(connection.settings_dict["OPTIONS"].get("transaction_mode")).upper() in ("IMMEDIATE", "EXCLUSIVE"):
        return []
    text = 'The outbox relay\'s writes can make transactions on SQLite fail with "database is locked".'
    hint = f'Add "transaction_mode": "IMMEDIATE" to DATABASES[{database!r}]["OPTIONS"].'
    return [checks.Warning(text, hint=hint, id="raftsched.W002")]
