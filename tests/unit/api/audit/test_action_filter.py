"""The audit trail is filtered by the words of its actions, and without the creates."""

from datetime import timedelta
from typing import Any

import pytest

from raftsched.api.audit.actions import ACTION_NAMES
from raftsched.api.audit.service import _actions
from raftsched.client import Client, InvalidField


@pytest.mark.parametrize("name", sorted(name for name in ACTION_NAMES if "." in name))
def test_an_action_is_found_by_its_name_its_words_and_its_kind(name: str) -> None:
    kind, _, verb = name.partition(".")
    assert _actions(name) == _actions(f"{verb} {kind}".replace("_", " ").capitalize()) == {name}
    assert _actions(kind) == {other for other in ACTION_NAMES if other.partition(".")[0] == kind}


async def test_records_are_filtered_by_a_word_and_without_creates(sdk: Client) -> None:
    async def actions(*job: int, **where: Any) -> list[str]:
        return [record.action async for record in sdk.audit(*job, **where)]

    job = await sdk.create("report", cron="0 0 1 1 *")
    await sdk.create("mail", delay=timedelta(days=1))
    await sdk.pause(job.id)
    await sdk.pause_queue("default")
    assert await actions(action="PAUSE") == await actions(exclude_creates=True) == ["queue.pause", "job.pause"]
    assert await actions(action="Create job") == ["job.create", "job.create"]
    assert await actions(job.id, exclude_creates=True) == ["job.pause"]
    for text, advice in (("stop job", r"job\.pause"), (".", "queue"), ("x" * 10_000, "")):
        with pytest.raises(InvalidField, match=advice or None) as refusal:
            await actions(action=text)
        assert refusal.value.field == "filter.action"
