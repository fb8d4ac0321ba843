"""A later run of a flow sees what the first has seen, and repeats no send, or the flow fails visibly."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from concurrent import futures
from contextvars import copy_context
from datetime import timedelta
from typing import Any

import pytest

from raftsched import Context, Execution, InvalidField, JobSpec, RetryPolicy, Worker
from raftsched.client.flows import ordering
from raftsched.testing import LocalCluster
from tests.unit.testing.conftest import MONDAY

HOUR, DAY = timedelta(hours=1), timedelta(days=1)
DELAYS_S = {"north": 0.2, "south": 0.0, "west": 0.1}

Start = Callable[[Any], Callable[[timedelta], Execution]]


@pytest.fixture
def start(app: Worker, cluster: LocalCluster) -> Start:
    """Starts a flow. The returned function advances the clock, and returns the flow's execution."""

    def start(handler: Any) -> Callable[[timedelta], Execution]:
        app.handler("flow")(handler)
        cluster.raise_errors = False
        cluster.add_worker(app)
        job = cluster.client.create("flow", retry=RetryPolicy(max_attempts=3, initial_backoff=0.01))

        def after(duration: timedelta) -> Execution:
            cluster.advance(duration)
            return cluster.client.get_execution(cluster.client.get(job.id).last_execution_id)

        return after

    return start


async def ask(carrier: str) -> str:
    await asyncio.sleep(DELAYS_S[carrier])
    return carrier


def test_concurrent_steps_end_in_the_same_order_in_every_run(start: Start) -> None:
    orders = []

    async def flow(ctx: Context) -> None:
        asking = [ctx.astep(one, ask, one) for one in DELAYS_S]
        orders.append([await answer for answer in asyncio.as_completed(asking)])
        await ctx.asleep(HOUR)

    assert (start(flow)(DAY).state, orders) == ("SUCCEEDED", [["south", "west", "north"]] * 2)


def test_steps_in_threads_end_in_the_same_order_in_every_run(start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ordering, "_REACTION_S", 0.05)
    orders = []

    def flow(ctx: Context) -> None:
        with futures.ThreadPoolExecutor() as pool:
            asking = {
                pool.submit(copy_context().run, ctx.step, one, time.sleep, 2 * s): one for one, s in DELAYS_S.items()
            }
            orders.append([asking[one] for one in futures.as_completed(asking)])
        ctx.sleep(HOUR)

    assert start(flow)(DAY).state == "SUCCEEDED"
    assert orders[0] == orders[1]


def test_a_loser_that_had_ended_does_not_run_beside_a_later_runs_sleep(start: Start) -> None:
    winners = []

    async def flow(ctx: Context) -> None:
        tasks = [asyncio.create_task(ctx.astep(one, ask, one)) for one in DELAYS_S]
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        winners.append([one.result() for one in done])
        if len(winners) == 1:
            await asyncio.wait(tasks)
        await ctx.asleep(HOUR)

    assert (start(flow)(DAY).state, winners) == ("SUCCEEDED", [["south"]] * 2)


def test_no_outcome_waits_forever_for_a_step_that_the_code_has_lost(start: Start) -> None:
    carriers = [*DELAYS_S]

    async def flow(ctx: Context) -> None:
        await asyncio.gather(*(ctx.astep(one, ask, one) for one in carriers))
        await ctx.asleep(DAY)

    after = start(flow)
    after(HOUR)
    carriers.remove("south")
    assert "without reaching the step 'south'" in after(DAY).error


@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        ([DAY], [HOUR, DAY], "a new sleep before an unnamed sleep of 1 day"),
        ([HOUR / 4, DAY], [60, HOUR / 4, DAY], "a new sleep before an unnamed sleep of 0:15:00"),
        (["trial"], ["grace", "trial"], "the sleep 'grace' of 1 day, 0:00:00, but entry 0 of its journal is the sleep"),
        ([DAY], [MONDAY + DAY], "an unnamed sleep until a time, but entry 0"),
        ([DAY], [HOUR, 2 * HOUR], ""),
        ([HOUR / 4, HOUR / 4, DAY], [60, HOUR / 4, DAY], ""),
        ([0, DAY], [60, 0], ""),
    ],
)
def test_a_sleep_does_not_take_anothers_entry(start: Start, old: list[Any], new: list[Any], error: str) -> None:
    ends = [*old]

    def flow(ctx: Context) -> None:
        for end in ends:
            if isinstance(end, str):
                ctx.sleep(DAY, name=end)
            else:
                ctx.sleep(end) if isinstance(end, int | timedelta) else ctx.sleep_until(end)

    after = start(flow)
    after(HOUR)
    ends[:] = new
    ended = after(3 * DAY)
    assert ended.state == ("DEAD_LETTER" if error else "SUCCEEDED")
    assert error in ended.error


def test_a_sleeps_name_is_checked(start: Start) -> None:
    def flow(ctx: Context) -> None:
        with pytest.raises(InvalidField, match="name"):
            ctx.sleep(HOUR, name="x" * 151)

    assert start(flow)(HOUR).state == "SUCCEEDED"


def test_a_caught_error_of_a_spawns_generator_is_retried(app: Worker, start: Start) -> None:
    errors, effects = [ConnectionError()], []
    app.handler("pack")(lambda _ctx: effects.append("pack"))

    def parcels() -> Iterator[JobSpec]:
        if errors:
            raise errors.pop()
        yield JobSpec("pack")

    def flow(ctx: Context) -> None:
        try:
            ctx.spawn(parcels())
            ctx.wait()
        except ConnectionError:
            ctx.step("by hand", effects.append, "by hand")
        ctx.sleep(60)

    assert (start(flow)(HOUR).state, effects) == ("SUCCEEDED", ["pack"])


async def in_block(call: Callable[[], Awaitable[Any]], limit_s: float | None) -> None:
    async with asyncio.timeout(limit_s):
        await call()


async def in_wait_for(call: Callable[[], Awaitable[Any]], limit_s: float | None) -> None:
    await asyncio.wait_for(call(), limit_s)


async def in_task(call: Callable[[], Awaitable[Any]], limit_s: float | None) -> None:
    await in_block(lambda: asyncio.ensure_future(call()), limit_s)


async def in_gather(call: Callable[[], Awaitable[Any]], limit_s: float | None) -> None:
    await in_wait_for(lambda: asyncio.gather(call()), limit_s)


async def in_task_group(call: Callable[[], Any], limit_s: float | None) -> None:
    async with asyncio.timeout(limit_s), asyncio.TaskGroup() as group:
        group.create_task(call())


each_timeout = pytest.mark.parametrize("limited", [in_block, in_wait_for, in_task, in_gather, in_task_group])


@each_timeout
@pytest.mark.parametrize("is_sleep", [False, True])
def test_a_timeout_around_a_wait_is_refused(start: Start, limited: Any, is_sleep: bool) -> None:
    async def flow(ctx: Context) -> None:
        await limited(lambda: ctx.asleep(DAY) if is_sleep else ctx.await_(signal="approved"), 3600)

    ended = start(flow)(HOUR)
    assert (ended.state, "would never fire" in ended.error) == ("DEAD_LETTER", True)


@each_timeout
def test_a_timeout_without_a_limit_or_a_suspension_is_allowed(app: Worker, start: Start, limited: Any) -> None:
    @app.middleware
    async def limit_each_run(_ctx: Context) -> AsyncIterator[None]:
        async with asyncio.timeout(60):
            yield

    async def flow(ctx: Context) -> None:
        await limited(lambda: ctx.asleep(0), 3600)
        async with asyncio.timeout(60) as ended:
            await asyncio.sleep(0)
        assert not ended.expired()
        await limited(lambda: ctx.asleep(60), None)

    assert start(flow)(HOUR).state == "SUCCEEDED"


@each_timeout
def test_a_timeout_around_a_step_spans_its_tries(start: Start, limited: Any) -> None:
    runs, tries = [], []

    async def charge() -> None:
        tries.append(1)
        if len(tries) == 1:
            raise ConnectionError
        await asyncio.Event().wait()

    async def flow(ctx: Context) -> None:
        runs.append(1)
        with pytest.raises(TimeoutError):
            await limited(lambda: ctx.astep("charge", charge), 0.3)

    assert (start(flow)(HOUR).state, len(runs)) == ("SUCCEEDED", 1)


@pytest.fixture(params=["task", "create", "create_many"])
def send(request: pytest.FixtureRequest, app: Worker, cluster: LocalCluster) -> Callable[..., object]:
    @app.task(name="receipt")
    def receipt() -> None: ...

    def send(request_id: str | None = None) -> None:
        if request.param == "task":
            receipt.using(request_id=request_id).send()
        elif request.param == "create":
            cluster.client.create("receipt", payload={}, request_id=request_id)
        else:
            cluster.client.create_many([JobSpec("receipt", payload={})], request_id=request_id)

    return send


def test_a_wait_after_a_loose_send_is_refused(cluster: LocalCluster, start: Start, send: Any) -> None:
    def flow(ctx: Context) -> None:
        send()
        ctx.sleep(60)

    ended = start(flow)(HOUR)
    assert (ended.state, len(cluster.jobs("receipt"))) == ("DEAD_LETTER", 1)
    assert "sends receipt outside of a step" in ended.error


def test_a_loose_send_before_a_remembered_wait_is_not_made(cluster: LocalCluster, start: Start, send: Any) -> None:
    def flow(ctx: Context) -> None:
        if cluster.now > MONDAY:
            send()
        ctx.sleep(60)

    assert (start(flow)(HOUR).state, cluster.jobs("receipt")) == ("DEAD_LETTER", [])


def test_a_retry_does_not_repeat_a_loose_send(cluster: LocalCluster, start: Start, send: Any) -> None:
    def flow(ctx: Context) -> None:
        ctx.step("charge", int)
        send()
        raise ConnectionError

    ended = start(flow)(HOUR)
    assert (ended.state, len(cluster.jobs("receipt"))) == ("DEAD_LETTER", 1)
    assert "sends receipt outside of a step" in ended.error


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(("is_loose", "expected"), [(False, ("SUCCEEDED", 6)), (True, ("DEAD_LETTER", 3))])
def test_a_middleware_sends_in_every_run_but_its_flow_does_not(
    app: Worker, cluster: LocalCluster, start: Start, is_async: bool, is_loose: bool, expected: tuple[str, int]
) -> None:
    errors = [None, ConnectionError(), None]

    @app.middleware
    def audited(_ctx: Context) -> Iterator[None]:
        cluster.client.create("audit")
        try:
            yield
        finally:
            cluster.client.create("audit")

    def load() -> None:
        if error := errors.pop():
            raise error
        if is_loose:
            cluster.client.create("audit")

    def flow(ctx: Context) -> None:
        load()
        ctx.sleep(60)

    async def async_flow(ctx: Context) -> None:
        load()
        await ctx.asleep(60)

    assert (start(async_flow if is_async else flow)(HOUR).state, len(cluster.jobs("audit"))) == expected


def test_other_sends_are_made_once(cluster: LocalCluster, start: Start, send: Any) -> None:
    errors = [ConnectionError(), ConnectionError()]

    def charge() -> None:
        if errors:
            raise errors.pop()

    def flow(ctx: Context) -> None:
        ctx.step("in a step", send)
        send("with an id")
        with ctx.dedup() as once:
            if not once.done:
                send()
        try:
            ctx.sleep(60)
        finally:
            send()
        ctx.step("charge", charge)

    assert (start(flow)(HOUR).state, len(cluster.jobs("receipt")), errors) == ("SUCCEEDED", 4, [])
