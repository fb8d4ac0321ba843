"""Searches by text, payload and job key, and the previews of payloads: in lists, bulk actions and the command line."""

import asyncio
import json
import shlex
import threading
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

from raftsched.api.bulk import service as bulk_service
from raftsched.api.search import search_page
from raftsched.client import BulkKind, Client, InvalidField, JobOrder
from raftsched.dispatch import bulk_loop
from raftsched.internal.v1 import command_pb2
from raftsched.model import limits
from raftsched.model.payload_text import Phrase
from raftsched.raft.background import ThreadBackground
from raftsched.state.queries import bulk_search
from raftsched.state.queries.search import jobs
from raftsched.state.queries.search.progress import take
from raftsched.store import keys
from raftsched.store.jobs import job_table
from raftsched.v1.bulk_pb2 import BulkAction
from raftsched.v1.job_pb2 import JobFilter
from tests.unit.api.bulk.bulk_leader import Leader
from tests.unit.api.search.support import MINUTE, START, fail_next
from tests.unit.api.support import Api
from tests.unit.cli.conftest import CommandLine
from tests.unit.state.support.machines import create_command
from tests.waiting import DEADLINE_S

LARGE = json.dumps(["x" * (limits.SMALL_PAYLOAD_MAX_BYTES + 1), "Müller"]).encode()


@pytest.fixture
async def client(api: Api) -> AsyncIterator[Client]:
    """Executions 1 to 3 belong to jobs 1 to 3, and 4 is a trigger of job 4. Executions 1 and 2 are dead letters."""
    async with Client([api.address]) as client:
        await client.create("shop.ship", payload=b'{"order_id": 4711, "to": "M\\u00fcller"}', key="order-1", delay=0)
        await client.create("shop.ship", payload=b'{"order_id":4712,"to":"\\u001b[2J\\n"}', key="order-12", delay=0)
        await client.create("shop.bill", payload=LARGE, delay=0)
        await client.create("report", name="weekly", payload=b"all shops", run_at=START + 600 * MINUTE)
        api.core.fire()
        for _ in range(2):
            fail_next(api, "shop.GatewayError", "gateway returned 502")
        await client.trigger(4, payload=b"only Meier")
        api.core.machine.commit()
        yield client


@pytest.fixture
def threads(monkeypatch: pytest.MonkeyPatch) -> set[threading.Thread]:
    """The threads that have searched a payload."""
    found: set[threading.Thread] = set()

    def recording(method: Callable[[Phrase, Any], bool]) -> Callable[[Phrase, Any], bool]:
        def search(phrase: Phrase, payload: Any) -> bool:
            found.add(threading.current_thread())
            return method(phrase, payload)

        return search

    for name in ("is_in_payload", "is_in_parts"):
        monkeypatch.setattr(Phrase, name, recording(getattr(Phrase, name)))
    return found


@pytest.mark.suite("long")
@pytest.mark.parametrize("page_cost", [1, search_page.PAGE_MAX_COST])
async def test_a_job_is_found_by_what_its_sender_knows(
    client: Client, monkeypatch: pytest.MonkeyPatch, threads: set[threading.Thread], page_cost: int
) -> None:
    monkeypatch.setattr(search_page, "PAGE_MAX_COST", page_cost)
    cases: list[tuple[Any, list[int], list[int]]] = [
        ({"text": "müller"}, [3, 1], [3, 1]),
        ({"arguments": {"order_id": 4711, "to": "Müller"}}, [1], [1]),
        ({"arguments": {"order_id": 4712, "to": "Müller"}}, [], []),
        ({"arguments": {"order_id": 471}, "text": "ship"}, [], []),
        ({"arguments": {"1": "Müller"}}, [3], [3]),
        ({"text": "SHIP"}, [2, 1], [2, 1]),
        ({"text": "week"}, [4], [4]),
        ({"text": "order-1"}, [2, 1], [2, 1]),
        ({"key": "order-1"}, [1], [1]),
        ({"key": "ORDER-1"}, [], []),
        ({"payload_contains": "order_id=4712"}, [2], [2]),
        ({"payload_contains": "shop"}, [4], []),
        ({"payload_contains": "meier"}, [], [4]),
        ({"text": "bill", "payload_contains": "müller"}, [3], [3]),
        ({"text": "ship", "key": "order-12"}, [2], [2]),
    ]
    for where, job_ids, execution_ids in cases:
        assert [job.id async for job in client.list(**where)] == job_ids, where
        assert [job.id async for job in client.list(oldest_first=True, **where)] == job_ids[::-1]
        assert {job.id async for job in client.list(order=JobOrder.NEXT_RUN, **where)} == {*job_ids}
        assert [one.id async for one in client.find_executions(**where)] == execution_ids, where
        dead = [one for one in execution_ids if one <= 2]
        assert [one.execution.id async for one in client.dead_letters(**where)] == dead
        assert sum(group.count for group in (await client.failures(**where)).groups) == len(dead)
        assert (await client.preview_bulk_action(BulkKind.DELETE_JOBS, **where)).example_ids == tuple(job_ids)
    assert threads
    assert threading.current_thread() not in threads


async def test_previews_are_given_on_request(client: Client) -> None:
    shown = ['{"order_id": 4711, "to": "Müller"}', '{"order_id":4712,"to":"\x1b[2J\n"}', '["' + "x" * 198 + "…"]
    assert [job.payload_preview async for job in client.list(payload_previews=True)] == [*shown, "all shops"]
    executions = [one.payload_preview async for one in client.find_executions(payload_previews=True)]
    assert executions == ["only Meier", *shown[::-1]]
    for namespace in ("default", "*"):
        dead = client.dead_letters(namespace=namespace, newest_first=True, payload_previews=True)
        assert [one.execution.payload_preview async for one in dead] == shown[1::-1]
    assert {job.payload_preview async for job in client.list()} == {""}
    assert {one.payload_preview async for one in client.find_executions()} == {""}


@pytest.mark.usefixtures("client")
async def test_the_bytes_of_payloads_count_towards_the_budget(api: Api) -> None:
    with api.core.store.read() as view:
        scan = jobs.by_id(view, JobFilter(payload_contains="absent"), keys.MAX_ID, newest_first=True)
        assert take(scan, limit=1, max_cost=10_000).examined >= len(LARGE) // 1_024


async def test_a_long_phrase_is_refused(client: Client) -> None:
    for field in ("text", "payload_contains", "key"):
        where: Any = {field: "x" * 201}
        with pytest.raises(InvalidField, match="200") as caught:
            await anext(client.list(**where))
        assert caught.value.field == f"filter.{field}"


async def test_a_bulk_action_refuses_a_phrase_without_a_value(client: Client) -> None:
    for phrase in (" ", '"', ", ", "=", "order_id=", '"order_id": ""'):
        with pytest.raises(InvalidField, match="no value") as caught:
            await client.create_bulk_action(BulkKind.DELETE_JOBS, text=phrase)
        assert caught.value.field == "action.jobs.text"
        with pytest.raises(InvalidField, match="no value"):
            await client.preview_bulk_action(BulkKind.DISCARD_DEAD_LETTERS, payload_contains=phrase)
    assert (await client.preview_bulk_action(BulkKind.DELETE_JOBS, text="order_id=4711,")).count == 1
    assert [job.id async for job in client.list(text="order_id=")] == [2, 1]


async def test_the_check_of_queues_gets_time_to_search_payloads(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    check, granted_s = bulk_service._require_queues, []

    async def recording(context: Any, action: BulkAction) -> None:
        granted_s.append(context.time_remaining())
        await check(context, action)

    monkeypatch.setattr(bulk_service, "_require_queues", recording)
    await client.create_bulk_action(BulkKind.RESUME_JOBS, text="4711")
    await client.create_bulk_action(BulkKind.REPLAY_DEAD_LETTERS, payload_contains="4711")
    assert min(granted_s) > client._timeout_s


async def test_the_leader_searches_payloads_on_another_thread(
    api: Api, client: Client, threads: set[threading.Thread], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bulk_loop, "THREAD_COST", 1)
    action = await client.create_bulk_action(BulkKind.REPLAY_DEAD_LETTERS, payload_contains="order_id=4712")
    searched = threading.Semaphore(0)
    leader = Leader(api, ThreadBackground(searched.release, name="search"))
    try:
        while not (await client.get_bulk_action(action.id)).end_time:
            assert not leader.poll()
            assert searched.acquire(timeout=DEADLINE_S)
            assert leader.poll()
            api.core.machine.commit()
    finally:
        leader.loop.close()
    assert [one.execution.id async for one in client.dead_letters()] == [1]
    assert {thread.name for thread in threads} == {"search"}


async def test_the_leader_waits_until_its_store_has_committed_the_items(api: Api) -> None:
    api.core.machine.commit()
    api.core.apply(command_pb2.Command(create_jobs=create_command(payloads=[b"late"])))
    action = BulkAction(kind="BULK_KIND_DELETE_JOBS", jobs=JobFilter(text="late")).SerializeToString()
    api.core.apply(command_pb2.Command(create_bulk_action={"action": action, "key": "k", "fingerprint": bytes(16)}))
    leader = Leader(api)
    assert not leader.poll()
    api.core.machine.commit()
    leader.now_s += bulk_loop.COMMIT_WAIT_S
    assert leader.poll()
    assert job_table.count(api.core.machine.view()) == 0


async def test_a_bulk_cancel_takes_only_the_due_jobs_that_match(api: Api, client: Client) -> None:
    for name in ("Schulz", "Weber"):
        await client.create("shop.ship", payload=name, delay=0)
    await client.create_bulk_action(BulkKind.CANCEL_EXECUTIONS, payload_contains="schulz")
    leader = Leader(api)
    while leader.poll():
        api.core.machine.commit()
    assert [(await client.get(job)).state for job in (5, 6)] == ["CANCELLED", "SCHEDULED"]


@pytest.mark.usefixtures("client")
async def test_the_command_line_finds_jobs_and_shows_their_payloads(api: Api) -> None:
    async def run(line: str) -> str:
        return await asyncio.to_thread(CommandLine(api.address).text, *shlex.split(line))

    for noun in ("job", "execution", "dead-letter"):
        for option in ("--arg order_id=4712", "--text 4712", "--payload-contains order_id=4712", "--key order-12"):
            _, row = (await run(f"{noun} list {option}")).splitlines()
            assert row.endswith('{"order_id":4712,"to":"\\x1b[2J "}')
    for sort, ids in (("", [3, 1]), ("--sort oldest", [1, 3])):
        assert [job["id"] for job in json.loads(await run(f"--json job list --text müller {sort}"))["jobs"]] == ids
    by_name = await asyncio.to_thread(CommandLine(api.address).run, "job", "list", "--search", "4711")
    assert (by_name.stdout, "--text" in by_name.stderr) == ("no job matches\n", True)
    assert "there is no matching job" in await run("job delete --search 4711 --dry-run")
    assert "would delete 1 job: 1" in await run("job delete --text 4711 --dry-run")
    advice = (await run("failures --arg to=Müller --text 471")).partition("  raftsched ")[2]
    assert "would replay 1 dead letter: 1" in await run(f"{advice} --dry-run")


async def test_all_searches_share_one_thread_that_other_calls_do_not_need(
    client: Client, threads: set[threading.Thread]
) -> None:
    async def search() -> None:
        assert [job.id async for job in client.list(text="4711")] == [1]
        await client.preview_bulk_action(BulkKind.DELETE_JOBS, text="4711")

    await asyncio.gather(*(search() for _ in range(8)))
    (thread,) = threads
    assert thread.name.startswith("payload-search")


@pytest.mark.parametrize("kind", [BulkKind.DELETE_JOBS, BulkKind.CANCEL_EXECUTIONS])
async def test_a_preview_reports_its_progress(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch, kind: BulkKind
) -> None:
    # Six jobs have fired, and three are only due.
    for number in range(9):
        await client.create("shop.ship", payload="Schulz", delay=0)
        if number == 5:
            api.core.fire()
    api.core.machine.commit()
    for name in ("PREVIEW_SLICES", "SLICE_COST"):
        monkeypatch.setattr(bulk_service, name, 1)
    monkeypatch.setattr(bulk_search, "THREAD_COST", 1)
    fractions: list[float] = []
    assert (await client.preview_bulk_action(kind, text="schulz", on_progress=fractions.append)).count == 9
    assert fractions == sorted(fractions)
    assert 0 <= fractions[0] < 0.5 < fractions[-1] <= 1


async def test_a_preview_stops_when_its_caller_has_gone(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    waits, has_stopped = asyncio.Event(), asyncio.Event()

    async def on_busy_thread(_search: object) -> None:
        waits.set()
        try:
            await asyncio.Event().wait()
        finally:
            has_stopped.set()

    monkeypatch.setattr(bulk_service, "on_search_thread", on_busy_thread)
    preview = asyncio.create_task(client.preview_bulk_action(BulkKind.DELETE_JOBS, text="4711"))
    await asyncio.wait_for(waits.wait(), DEADLINE_S)
    preview.cancel()
    await asyncio.wait_for(has_stopped.wait(), DEADLINE_S)
