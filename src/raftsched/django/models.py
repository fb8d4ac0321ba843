"""The outbox's table. `outbox/table.py` explains the columns."""

from typing import ClassVar

from django.db import models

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
