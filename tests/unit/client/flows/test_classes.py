"""Journals name a class by its module. The names that they have stored stay readable, and are still written."""

import pytest

from raftsched import client
from raftsched.client.flows.classes import loaded_class, name_of

# One class of each module that has a stored name, as the journals of 1.0.0 name it.
STORED_NAMES = [
    "raftsched.client.access:AccessMode",
    "raftsched.client.alerts:Alert",
    "raftsched.client.audit:AuditChange",
    "raftsched.client.backfills:Backfill",
    "raftsched.client.broadcasts:Broadcast",
    "raftsched.client.bulk_actions:BulkAction",
    "raftsched.client.children:Children",
    "raftsched.client.cluster_values:Alarm",
    "raftsched.client.dedup:Dedup",
    "raftsched.client.draining:Draining",
    "raftsched.client.ensured:EnsureOutcome",
    "raftsched.client.events:Event",
    "raftsched.client.explanations:ExplainReason",
    "raftsched.client.forecasts:AffectedSchedule",
    "raftsched.client.health:ClusterHealth",
    "raftsched.client.journals:JournalEntry",
    "raftsched.client.policies:Backoff",
    "raftsched.client.progress:Progress",
    "raftsched.client.queues:Queue",
    "raftsched.client.runs:Run",
    "raftsched.client.schedules:Calendar",
    "raftsched.client.searches:FailedStep",
    "raftsched.client.values:Attempt",
    "raftsched.client.workflow_values:NodeRun",
]


@pytest.mark.parametrize("name", STORED_NAMES)
def test_a_class_of_the_sdk_keeps_its_stored_name(name: str) -> None:
    kind = getattr(client, name.partition(":")[2])
    assert name_of(kind) == name
    assert loaded_class(name) is kind


def test_a_stored_name_finds_only_a_subclass_of_the_base() -> None:
    busy = client.KeyBusy
    assert loaded_class("raftsched.client.dedup:KeyBusy", BaseException) is busy
    assert loaded_class("raftsched.client.dedup:Dedup", BaseException) is None
