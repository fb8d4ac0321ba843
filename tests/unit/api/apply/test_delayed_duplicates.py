"""A delayed duplicate of an apply does not undo the changes that were made after the original call.

Under an id that the caller has chosen it may be a rollback, and is refused.
"""

from dataclasses import replace
from datetime import date
from typing import Any

import pytest

from raftsched.client import Calendar, Client, IdempotencyConflict, JobSpec, Node, WorkflowSpec
from tests.unit.api.apply.support import downstream, outcomes

A = JobSpec("a", name="a", cron="* * * * *")
CHAIN = [A, downstream("b", "a")]
FLOW = WorkflowSpec("w", [Node("a", A)])
GENERATED = f"auto.{1:032x}.{0:032x}"
ON_WORKDAYS = [Calendar("holidays", dates=[date(2030, 1, 1)]), replace(A, calendars=["holidays"])]


@pytest.mark.parametrize(
    ("first", "later"), [(CHAIN, []), (CHAIN, [FLOW]), ([FLOW, downstream("b", "a")], [A]), (ON_WORKDAYS, [])]
)
async def test_a_delayed_duplicate_succeeds_although_its_dependencies_were_pruned(
    sdk: Client, first: list[Any], later: list[Any]
) -> None:
    await sdk.apply(first, application="shop", request_id=GENERATED)
    await outcomes(sdk, later)
    records = [one async for one in sdk.audit()]
    again = await sdk.apply(first, application="shop", request_id=GENERATED)
    assert [one.outcome for one in again] == ["UNCHANGED", "UNCHANGED"]
    assert [one async for one in sdk.audit()] == records


async def test_a_delayed_duplicate_leaves_a_job_with_its_new_owner(sdk: Client) -> None:
    await sdk.apply([A], application="shop", request_id=GENERATED)
    await sdk.apply([A], application="other", take_over=True)
    (again,) = await sdk.apply([A], application="shop", request_id=GENERATED)
    assert (again.outcome, again.id) == ("UNCHANGED", 1)


@pytest.mark.parametrize(
    ("first", "later"),
    [([A], [replace(A, priority=7)]), ([A], []), (CHAIN, []), ([FLOW], [A]), (ON_WORKDAYS, [Calendar("holidays"), A])],
)
async def test_a_rollback_under_a_used_id_is_a_conflict(sdk: Client, first: list[Any], later: list[Any]) -> None:
    for _ in range(2):
        repeated = await sdk.apply(first, application="shop", request_id="first")
    assert {one.outcome for one in repeated} == {"UNCHANGED"}
    await outcomes(sdk, later)
    records = [one async for one in sdk.audit()]
    with pytest.raises(IdempotencyConflict, match="which has changed since; use a new id"):
        await sdk.apply(first, application="shop", request_id="first")
    assert [one async for one in sdk.audit()] == records


async def test_a_rollback_under_an_earlier_id_is_not_applied_in_half(sdk: Client) -> None:
    await sdk.apply([A], application="shop", prune=True, request_id="first")
    await sdk.apply([replace(A, name="successor")], application="shop", prune=True, request_id="second")
    for dry_run in (True, False):
        with pytest.raises(IdempotencyConflict, match="'a', which has changed since; use a new id"):
            await sdk.apply([A], application="shop", prune=True, dry_run=dry_run, request_id="first")
    assert (await sdk.get("successor")).state == "SCHEDULED"
