"""`from_message` builds value classes from protobuf messages by the annotations of their fields."""

from datetime import UTC, datetime, timedelta
from typing import Any

from raftsched.client.messages.decoding import from_message
from raftsched.client.types.access import Grant, Role
from raftsched.client.types.alerts import Alert, AlertEnd
from raftsched.client.types.audit import AuditChange, AuditRecord
from raftsched.client.types.backfills import Backfill
from raftsched.v1 import access_pb2, alert_pb2, audit_pb2, backfill_pb2


def test_times_durations_lists_and_enums_get_their_python_types() -> None:
    grant = from_message(Grant, access_pb2.Grant(role="ROLE_ADMIN", queues=["mail"], expire_time={"seconds": 0}))
    assert (grant.role, grant.queues) == (Role.ADMIN, ("mail",))
    assert grant.expire_time == datetime(1970, 1, 1, tzinfo=UTC)
    assert from_message(Backfill, backfill_pb2.Backfill(interval={"seconds": 60})).interval == timedelta(minutes=1)


def test_an_enum_number_from_a_newer_release_is_unspecified() -> None:
    unknown: Any = 99
    assert from_message(Alert, alert_pb2.Alert(end=unknown)).end is AlertEnd.UNSPECIFIED


def test_unset_optional_fields_are_none() -> None:
    alert = from_message(Alert, alert_pb2.Alert())
    assert (alert.resolve_time, alert.job_id, alert.end) == (None, None, None)


def test_an_empty_string_is_kept_if_its_field_tracks_presence() -> None:
    record = audit_pb2.AuditRecord(changes=[{"field": "a", "before": ""}, {"field": "b"}])
    assert from_message(AuditRecord, record).changes == (
        AuditChange(field="a", before="", after=""),
        AuditChange(field="b", before=None, after=""),
    )


def test_an_override_replaces_the_field_of_the_message() -> None:
    assert from_message(Grant, access_pb2.Grant(name="sent"), name="given").name == "given"
