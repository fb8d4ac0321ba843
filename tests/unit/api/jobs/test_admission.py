"""Beyond its window, a node queues creates fairly and within bounds, and refuses the others."""

import asyncio

import pytest

from raftsched.api.jobs import admission
from raftsched.api.jobs.admission import WINDOW, Admission
from raftsched.model.errors import TooManyRequests


@pytest.fixture
async def full(monkeypatch: pytest.MonkeyPatch) -> Admission:
    monkeypatch.setattr(admission, "LONGEST_WAIT_S", 1_000)
    window = Admission()
    for _ in range(WINDOW):
        await window.enter("first", 1, 0)
    return window


async def queued(window: Admission, namespaces: str, served: list[str]) -> list[asyncio.Task[None]]:
    async def call(namespace: str) -> None:
        await window.enter(namespace, 1, 1_000)
        served.append(namespace)
        window.leave(1)

    calls = [asyncio.create_task(call(namespace)) for namespace in namespaces]
    await asyncio.sleep(0)
    return calls


async def test_two_large_calls_run_at_once() -> None:
    window = Admission()
    for _ in range(2):
        await window.enter("a", 2 * WINDOW, 0)
    with pytest.raises(TooManyRequests):
        await window.enter("a", 1, 0)


async def test_namespaces_take_turns(full: Admission) -> None:
    calls = await queued(full, "aaaabbc", served := [])
    assert served == []
    full.leave(1)
    await asyncio.gather(*calls)
    assert "".join(served) == "abcabaa"


@pytest.mark.parametrize("bound", ["MAX_WAITING_CALLS", "MAX_WAITING_COST"])
async def test_full_queues_refuse_the_largest_namespace(
    full: Admission, monkeypatch: pytest.MonkeyPatch, bound: str
) -> None:
    monkeypatch.setattr(admission, bound, 3)
    calls = await queued(full, "aaaab", [])
    full.leave(1)
    outcomes = await asyncio.gather(*calls, return_exceptions=True)
    assert [isinstance(one, TooManyRequests) for one in outcomes] == [False, False, True, True, False]


async def test_a_call_whose_time_runs_out_is_refused_with_a_time_for_the_retry(full: Admission) -> None:
    with pytest.raises(TooManyRequests) as refused:
        await full.enter("a", 1, 0.001)
    assert refused.value.metadata == {"retry_after_ms": "200"}


@pytest.mark.parametrize("was_admitted", [False, True])
async def test_a_cancelled_call_leaves_its_place_to_the_next(full: Admission, was_admitted: bool) -> None:
    gone, following = await queued(full, "ab", served := [])
    full.leave(int(was_admitted))
    gone.cancel()
    full.leave(int(not was_admitted))
    await following
    assert served == ["b"]
