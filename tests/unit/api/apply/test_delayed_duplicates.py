"""A delayed duplicate of an apply does not undo the changes that were made after the original call."""

from dataclasses import replace
from datetime import date
from typing import Any

import pytest

from raftsched.client import Calendar, Client, IdempotencyConflict, JobSpec, Node, WorkflowSpec
from tests.unit.api.apply.support import downstream, outcomes

A = JobSpec("a", name="a", cron="* * * * *")
CHAIN = [A, downstream("b", "a")]
FLOW = WorkflowSpec("w", [Node("a", A)])
ON_WORKDAYS = [Calendar("holidays", dates=[date(2030, 1, 1)]), replace(A, calendars=["holidays"])]


@pytest.mark.parametrize(
    ("first", "later"), [(CHAIN, []), (CHAIN, [FLOW]), ([FLOW, downstream("b", "a")], [A]), (ON_WORKDAYS, [])]
)
async def test_a_delayed_duplicate_succeeds_although_its_dependencies_were_pruned(
    sdk: Client, first: list[Any], later: list[Any]
) -> None:
    await sdk.apply(first, application="shop", request_id="first")
    await outcomes(sdk, later)
    records = [one async for one in sdk.audit()]
    again = await sdk.apply(first, application="shop", request_id="first")
    assert [one.outcome for one in again] == ["UNCHANGED", "UNCHANGED"]
    assert [one async for one in sdk.audit()] == records


async def test_a_delayed_duplicate_leaves_a_job_with_its_new_owner(sdk: Client) -> None:
    await sdk.apply([A], application="shop", request_id="first")
    await sdk.apply([A], application="other", take_over=True)
    (again,) = await sdk.apply([A], application="shop", request_id="first")
    assert (again.outcome, again.id) == ("UNCHANGED", 1)
    with pytest.raises(IdempotencyConflict):
        await sdk.apply([replace(A, priority=7)], application="shop", request_id="first")


async def test_a_repeat_reports_the_differences_that_it_leaves(sdk: Client) -> None:
    await sdk.apply([A], application="shop", request_id="first")
    await sdk.apply([replace(A, priority=7)], application="shop")
    (again,) = await sdk.apply([A], application="shop", request_id="first")
    assert (again.outcome, [(one.field, one.before) for one in again.differences]) == ("UNCHANGED", [("priority", "7")])


async def test_a_repeat_reports_a_job_that_it_does_not_bring_back(sdk: Client) -> None:
    await sdk.apply([A], application="shop", request_id="first")
    await sdk.apply([], application="shop", prune=True)
    (again,) = await sdk.apply([A], application="shop", request_id="first")
    assert (again.outcome, [one.field for one in again.differences]) == ("UNCHANGED", ["outcome"])


async def test_a_rollback_under_an_earlier_id_is_not_applied_in_half(sdk: Client) -> None:
    await sdk.apply([A], application="shop", prune=True, request_id="first")
    await sdk.apply([replace(A, name="successor")], application="shop", prune=True, request_id="second")
    for dry_run in (True, False):
        with pytest.raises(IdempotencyConflict, match="'a', which has changed since; use a new id"):
            await sdk.apply([A], application="shop", prune=True, dry_run=dry_run, request_id="first")
    assert (await sdk.get("successor")).state == "SCHEDULED"
