"""A side effect happens once although its handler runs twice: with dedup keys, and with the handler's own database."""

import asyncio
import re
import sqlite3
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from raftsched.client import (
    AttemptOutcome,
    Client,
    Context,
    DependencyRule,
    ExecutionState,
    InvalidField,
    JobSpec,
    KeyBusy,
    KeyClaim,
    KeyNotOwned,
    KeyWrite,
    LeaseOver,
    Node,
    RetryPolicy,
    SyncClient,
    Worker,
    current_context,
)
from raftsched.client.attempt.dedup import Dedup, HandlerCalls
from raftsched.client.calls.key_calls import KeyCalls
from raftsched.client.threadless import ThreadlessClient
from tests.unit.client import handlers_for_processes
from tests.unit.client.real_runs import finished, running
from tests.unit.client.scripted_cluster import serving
from tests.waiting import DEADLINE_S, EXPIRING_S, eventually

PAGE = Path(__file__).resolve().parents[3] / "docs" / "retries.md"
AT_ONCE = RetryPolicy(max_attempts=5, initial_backoff=timedelta(milliseconds=1))


async def start(client: Client, handler: str, queue: str, payload: Any = None) -> int:
    return (await client.create(handler, run_at=datetime.now(UTC), queue=queue, payload=payload, retry=AT_ONCE)).id


async def test_a_later_run_gets_the_result_of_a_completed_key(node: str) -> None:
    charged: list[str] = []
    found: list[bytes] = []

    async def charge(context: Context, _payload: bytes) -> None:
        async with context.dedup() as once:
            if once.done:
                found.append(once.result)
                return
            charged.append(context.idempotency_key)
            once.result = b"receipt 7"
        # The attempt fails after it has completed the key.
        raise ConnectionError

    async with running(node, "completed", charge=charge) as client:
        done = await finished(client, await start(client, "charge", "completed"))
    assert (done.state, done.attempt) == (ExecutionState.SUCCEEDED, 2)
    assert [attempt.error_class for attempt in done.attempts] == ["ConnectionError", ""]
    assert (len(charged), found) == (1, [b"receipt 7"])


@pytest.mark.parametrize(
    ("result", "kept"), [("receipt 7", b"receipt 7"), ({"receipt": 7}, b'{"receipt": 7}'), (None, b"")]
)
async def test_a_result_may_be_whatever_a_handler_may_return(node: str, result: object, kept: bytes) -> None:
    found: list[bytes] = []

    def charge(context: Context, _payload: bytes) -> None:
        with context.dedup() as once:
            if once.done:
                found.append(once.result)
                return
            once.result = result
        raise ConnectionError

    queue = f"results-{len(kept)}"
    async with running(node, queue, charge=charge) as client:
        await finished(client, await start(client, "charge", queue))
    assert found == [kept]


@pytest.mark.parametrize("result", [b"x" * 70_000, {1, 2}], ids=["too large", "no JSON"])
async def test_a_key_is_completed_even_if_its_result_cannot_be_stored(node: str, result: object) -> None:
    charged: list[int] = []
    later: list[bytes] = []

    async def charge(context: Context, _payload: bytes) -> None:
        async with context.dedup() as once:
            if once.done:
                later.append(once.result)
                return
            charged.append(context.attempt)
            once.result = result

    queue = f"unkept-{type(result).__name__}"
    async with running(node, queue, charge=charge) as client:
        job_id = await start(client, "charge", queue)
        dead = await finished(client, job_id)
        assert (dead.state, dead.attempt) == (ExecutionState.DEAD_LETTER, 1)
        assert "is completed without it" in dead.attempts[-1].error
        await client.replay([dead.id])
        assert (await finished(client, job_id, ExecutionState.SUCCEEDED)).state is ExecutionState.SUCCEEDED
    assert (charged, later) == ([1], [b""])


@pytest.mark.parametrize(("raises", "expected"), [(False, [False, True]), (True, [False, False])])
async def test_only_an_exception_keeps_a_stopped_handler_from_completing_its_key(
    node: str, raises: bool, expected: list[bool]
) -> None:
    """A thread may finish its effect after the stop. If its key stayed open, the next attempt would repeat it."""
    found: list[bool] = []

    def charge(context: Context, _payload: bytes) -> None:
        with context.dedup(f"stopped-{raises}") as once:
            found.append(once.done)
            if len(found) == 1 and context.cancelled.wait(DEADLINE_S) and raises:
                context.raise_if_cancelled()

    async def has_begun() -> bool:
        return bool(found)

    worker = Worker([node], queues=["stopped"], concurrency=1)
    worker.handler("charge")(charge)
    async with Client([node]) as client, serving(worker):
        job_id = await start(client, "charge", "stopped")
        await eventually(has_begun, "the key is claimed")
        await client.cancel_execution((await anext(client.executions(job_id))).id)
        await finished(client, await start(client, "charge", "stopped"))
    assert found == expected


async def test_a_key_is_completed_though_its_handler_is_stopped_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    asked, may_respond = asyncio.Event(), asyncio.Event()
    completed: list[str] = []

    async def claim(*_: object, **_more: object) -> KeyClaim:
        return KeyClaim(claimed=True, completed=False, result=b"", owner_token=7, expire_time=None)

    async def complete(_client: Client, key: str, **_more: object) -> None:
        asked.set()
        await may_respond.wait()
        completed.append(key)

    monkeypatch.setattr(KeyCalls, "claim_key", claim)
    monkeypatch.setattr(KeyCalls, "complete_key", complete)

    async def charge() -> None:
        calls = HandlerCalls(["127.0.0.1:1"], None)
        async with Dedup(calls, key="charge", namespace="default", execution_id=1, token=7, keep=None):
            pass

    for cancels, expected in ((2, []), (1, ["charge"])):
        asked.clear()
        handler = asyncio.create_task(charge())
        await asked.wait()
        for _ in range(cancels):
            handler.cancel()
            await asyncio.sleep(0)
        may_respond.set()
        with pytest.raises(asyncio.CancelledError):
            await handler
        assert completed == expected
        may_respond.clear()


async def test_after_an_error_in_the_block_the_next_run_claims_the_key(node: str) -> None:
    attempts: list[int] = []

    def charge(context: Context, _payload: bytes) -> None:
        with context.dedup(f"order-{context.job_id}", keep=timedelta(hours=1)) as once:
            assert not once.done
            attempts.append(context.attempt)
            if context.attempt == 1:
                raise ConnectionError

    async with running(node, "threads", charge=charge) as client:
        done = await finished(client, await start(client, "charge", "threads"))
    assert (done.state, attempts) == (ExecutionState.SUCCEEDED, [1, 2])


async def test_a_run_that_finds_its_key_claimed_is_snoozed(node: str) -> None:
    busy: list[str] = []
    meet = asyncio.Event()

    async def charge(context: Context, payload: bytes) -> None:
        if payload == b"second":
            try:
                async with context.dedup("shared"):
                    raise AssertionError("two at once")
            except KeyBusy as error:
                busy.append(error.key)
                meet.set()
                raise
        async with context.dedup("shared"):
            await start(client, "charge", "busy", "second")
            await meet.wait()

    async with running(node, "busy", charge=charge) as client:
        first = await start(client, "charge", "busy", "first")
        await finished(client, first)
        second = [job async for job in client.list(handler="charge", queue="busy")][-1]
        snoozed = await finished(client, second.id, ExecutionState.SNOOZED)
    assert busy == ["shared"]
    assert snoozed.attempts[0].outcome is AttemptOutcome.SNOOZED
    assert "another run has claimed the key 'shared'" in snoozed.attempts[0].error


async def test_claim_key_works_directly_but_only_under_a_valid_lease(node: str) -> None:
    seen: list[Context] = []

    def charge(context: Context, _payload: bytes) -> None:
        with SyncClient([node]) as client:
            mine: dict[str, Any] = {"execution_id": context.execution_id, "token": context.token}
            assert client.claim_key("by-hand", **mine).claimed
            client.complete_key("by-hand", token=context.token, result=b"r")
            claim = client.claim_key("by-hand", **mine)
            assert (claim.claimed, claim.completed, claim.result) == (False, True, b"r")
            with pytest.raises(KeyNotOwned):
                client.complete_key("by-hand", token=context.token + 1)
        seen.append(context)

    async with running(node, "by-hand", charge=charge) as client:
        assert (await finished(client, await start(client, "charge", "by-hand"))).state is ExecutionState.SUCCEEDED
        with pytest.raises(LeaseOver):
            await client.claim_key("late", execution_id=seen[0].execution_id, token=seen[0].token)


async def test_a_blocking_dedup_on_the_event_loop_fails_with_advice(node: str) -> None:
    async def charge(context: Context, _payload: bytes) -> None:
        with context.dedup():
            pass

    async with running(node, "loop", charge=charge) as client:
        done = await finished(client, await start(client, "charge", "loop"))
    assert done.state is ExecutionState.DEAD_LETTER
    assert "use `async with`" in done.error


async def test_the_recipe_with_a_transaction_books_once_however_often_it_runs(
    node: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Runs the example of docs/retries.md exactly as printed."""
    (recipe,) = [block for block in re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.S) if "sqlite3" in block]
    monkeypatch.chdir(tmp_path)
    with sqlite3.connect("books.db") as books:
        books.execute("CREATE TABLE done (key TEXT PRIMARY KEY)")
        books.execute("CREATE TABLE account (total INTEGER)")
        books.execute("INSERT INTO account VALUES (0)")
    shown: dict[str, Any] = {"__name__": "books", "app": Worker([node]), "current_context": current_context}
    exec(recipe, shown)
    runs: list[int] = []

    def book_and_die(context: Context, payload: bytes) -> None:
        runs.append(context.attempt)
        if context.attempt == 1:
            # SQLite refuses this amount, so the attempt fails in the middle of the transaction.
            shown["book"](object())
        shown["book"](int(payload))
        if context.attempt < 4:
            raise ConnectionError

    async with running(node, "recipe", book=book_and_die) as client:
        ended = [await finished(client, await start(client, "book", "recipe", b"100")) for _ in range(3)]
    assert {execution.state for execution in ended} == {ExecutionState.SUCCEEDED}
    assert sorted(runs) == [1, 1, 1, 2, 2, 2, 3, 3, 3, 4, 4, 4]
    with sqlite3.connect("books.db") as books:
        assert books.execute("SELECT total FROM account").fetchone() == (300,)


@pytest.mark.parametrize("process", [True, False])
async def test_processes_and_threads_claim_keys_and_read_upstream_results(node: str, process: bool) -> None:
    queue = f"etl-{process}".lower()
    worker = Worker([node], queues=[queue])
    worker.handler("good")(lambda _context: "ab")
    worker.handler("bad")(handlers_for_processes.fail)
    worker.handler("last", process=process)(handlers_for_processes.double_upstream_once)
    last = JobSpec("last", name=queue, queue=queue, retry=AT_ONCE)
    async with Client([node]) as client, serving(worker):
        await client.create_workflow(
            [
                Node("good", JobSpec("good", run_at=datetime.now(UTC), queue=queue)),
                Node("bad", JobSpec("bad", queue=queue), depends_on=["good"]),
                Node("last", last, depends_on=["good", "bad"], rule=DependencyRule.ALL_DONE),
            ]
        )
        done = await finished(client, (await client.get_by_name(queue)).id)
        assert [attempt.error_class for attempt in done.attempts] == ["ConnectionError", ""]
        assert await client.get_result(done.id) == b'["abab", "NO_RESULT"]'


async def test_only_the_first_lease_of_an_execution_claims_its_start(node: str) -> None:
    seen: list[tuple[bool, ...]] = []
    contexts: list[Context] = []

    async def fax(context: Context, _payload: bytes) -> None:
        contexts.append(context)
        keys = ("", "", f"attempt {context.attempt}")
        seen.append(tuple(await asyncio.gather(*map(context.aclaim_start, keys))))
        raise OSError("no paper")

    async with running(node, "starts", fax=fax) as client:
        retry = RetryPolicy(max_attempts=2, initial_backoff=timedelta(milliseconds=1))
        job = await client.create("fax", queue="starts", retry=retry)
        dead = await finished(client, job.id, ExecutionState.DEAD_LETTER)
        await client.replay([dead.id])
        await eventually(lambda: len(seen) == 4)
        assert seen == 2 * [(True, True, True), (False, False, True)]
        with pytest.raises(LeaseOver):
            await contexts[0].aclaim_start()
        with pytest.raises(InvalidField, match="150"):
            await contexts[0].aclaim_start("k" * 151)


async def test_a_handler_in_a_thread_or_a_process_claims_its_start(node: str) -> None:
    worker = Worker([node], queues=["blocking-starts"])
    worker.handler("thread")(handlers_for_processes.claim_start_twice)
    worker.handler("process", process=True)(handlers_for_processes.claim_start_twice)
    async with Client([node]) as client, serving(worker):
        for handler in worker.handler_names:
            job = await client.create(handler, queue="blocking-starts")
            assert await client.wait_value(job.id) == [True, True]


async def test_handlers_of_every_kind_read_a_key_that_the_threadless_client_has_put(node: str) -> None:
    def put() -> list[bytes | None]:
        with SyncClient([node], "marks") as settings, ThreadlessClient.like(settings) as threadless:
            threadless.put_keys({"a": b"1", "b": b"2"})
            return [threadless.get_key(key) for key in "bc"]

    async def read(context: Context, payload: bytes) -> bytes | None:
        return (await asyncio.gather(context.aclaim_start(), context.aget_key(payload.decode())))[1]

    assert await asyncio.to_thread(put) == [b"2", None]
    worker = Worker([node], namespace="marks", queues=["marks"])
    worker.handler("loop")(read)
    worker.handler("thread")(handlers_for_processes.read_key)
    worker.handler("process", process=True)(handlers_for_processes.read_key)
    async with Client([node], "marks") as client, serving(worker):
        for handler in worker.handler_names:
            assert await client.wait_result(await client.create(handler, queue="marks", payload=b"a")) == b"1"


async def test_the_threadless_client_writes_and_awaits_the_largest_value(node: str) -> None:
    value = bytes(range(256)) * (4 << 12)
    with SyncClient([node], "values") as settings, ThreadlessClient.like(settings) as threadless:
        assert await asyncio.to_thread(threadless.read_keys, ["k"], wait=EXPIRING_S) == {}
        waiting = asyncio.create_task(asyncio.to_thread(threadless.read_keys, ["k"], wait=600))
        (status,) = await asyncio.to_thread(threadless.write_keys, [KeyWrite.put("k", value, join="s")])
        assert (await waiting)["k"].value == value
        for client in (threadless, settings):
            members = client.set_members("s", generation=status.generation, linearizable=True)
            assert await asyncio.to_thread(list, members) == [("k", value)]
