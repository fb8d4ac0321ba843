"""A step is retried by its job's policy, has its own key, and never overtakes a compensation."""

import asyncio
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor, as_completed
from functools import partial
from typing import Any

import pytest

from raftsched.client import Context, PermanentError, RetryPolicy, Snooze, Worker, current_context
from raftsched.client.flows import ordering, sleeps
from raftsched.testing import LocalCluster
from tests.unit.testing.timed_flows import DAY, THRICE, Service, finish

PATIENT = RetryPolicy(initial_backoff=DAY)


@pytest.fixture
def real_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes a pause in place take its time, which a simulated clock otherwise skips."""
    monkeypatch.setattr(sleeps, "is_clock_simulated", lambda: False)


def test_the_handler_never_sees_an_error_that_the_jobs_policy_outlasts(cluster: LocalCluster) -> None:
    ship, refund = Service(cluster, OSError(), OSError()), Service(cluster)

    def flow(ctx: Context) -> None:
        try:
            ctx.step("ship", ship.call)
        except OSError:
            ctx.step("refund", refund.call)

    assert (finish(cluster, flow, retry=THRICE).state, ship.calls_s, refund.calls_s) == ("SUCCEEDED", [0, 60, 180], [])


@pytest.mark.parametrize("is_replaced", [False, True])
def test_tries_do_not_multiply_with_attempts(cluster: LocalCluster, is_replaced: bool) -> None:
    card = Service(cluster, *(OSError() for _ in range(20)))

    def flow(ctx: Context) -> None:
        with contextlib.suppress(*[OSError] * is_replaced):
            ctx.step("card", card.call)
        raise ValueError

    assert (finish(cluster, flow, retry=THRICE).state, card.calls_s) == ("DEAD_LETTER", [0, 60, 180])


@pytest.mark.parametrize(("error", "tries"), [(KeyError, 1), (PermanentError, 1), (OSError, 2)])
def test_a_tasks_limits_hold_for_the_steps_of_a_job_that_names_none(
    app: Worker, cluster: LocalCluster, error: type[Exception], tries: int
) -> None:
    card = Service(cluster, *(error() for _ in range(20)))

    @app.task(name="pay", retry=RetryPolicy(max_attempts=2, non_retryable_errors=("LookupError",)))
    def pay() -> None:
        with contextlib.suppress(error):
            current_context().step("card", card.call)

    cluster.raise_errors = False
    cluster.add_worker(app)
    job = cluster.client.create("pay", payload={})
    cluster.advance(DAY)
    assert (next(cluster.client.executions(job.id)).state, len(card.calls_s)) == ("SUCCEEDED", tries)


def test_a_test_learns_that_an_expected_error_waits_for_all_tries(app: Worker, cluster: LocalCluster) -> None:
    @app.handler("flow")
    def flow(ctx: Context) -> None:
        with contextlib.suppress(ValueError):
            ctx.step("parse", int, "x")

    cluster.add_worker(app)
    cluster.client.create("flow", retry=THRICE)
    with pytest.raises(ValueError, match=r"'parse' 3 tries, over up to 0:03:00.*add 'ValueError' to.*non_retryable"):
        cluster.run_until_idle()


def test_tries_that_pause_in_place_are_counted_across_runs(cluster: LocalCluster) -> None:
    hotel = Service(cluster, OSError(), OSError(), Snooze(5), *(OSError() for _ in range(9)))

    async def flow(ctx: Context) -> None:
        await asyncio.gather(ctx.astep("hotel", hotel.call), ctx.astep("car", int))

    assert (finish(cluster, flow, retry=THRICE).state, len(hotel.calls_s)) == ("DEAD_LETTER", 4)


def test_the_journal_gets_the_tries_that_pause_in_place(cluster: LocalCluster) -> None:
    hotel = Service(cluster, *(OSError() for _ in range(9)))

    async def flow(ctx: Context) -> None:
        await asyncio.gather(ctx.astep("hotel", hotel.call), ctx.astep("car", int))

    run = finish(cluster, flow, retry=THRICE)
    entries = [entry.name for entry in cluster.client.journal(run.id)]
    assert (run.state, len(hotel.calls_s), entries.count("hotel")) == ("DEAD_LETTER", 3, 3)


@pytest.mark.usefixtures("real_pauses")
@pytest.mark.parametrize("moment", ["pause", "snooze", "try fails", "try succeeds"])
def test_no_try_overtakes_a_compensation(cluster: LocalCluster, moment: str) -> None:
    effects, outcomes = [], []

    async def flow(ctx: Context) -> None:
        has_begun, is_caught = asyncio.Event(), asyncio.Event()

        async def hotel() -> None:
            has_begun.set()
            if moment.startswith("try"):
                await is_caught.wait()
            effects.append("hotel")
            if moment != "try succeeds":
                raise Snooze(DAY) if moment == "snooze" else OSError()

        async def car() -> None:
            await has_begun.wait()
            raise PermanentError

        booking = asyncio.create_task(ctx.astep("hotel", hotel))
        try:
            await asyncio.gather(booking, ctx.astep("car", car))
        except PermanentError:
            is_caught.set()
            await ctx.astep("cancel", effects.append, "cancel")
        outcomes.extend(type(one).__name__ for one in await asyncio.gather(booking, return_exceptions=True))
        await ctx.asleep(1)

    assert (finish(cluster, flow, retry=PATIENT).state, effects) == ("SUCCEEDED", ["hotel", "cancel"])
    assert outcomes == [{"snooze": "StepFailed", "try succeeds": "NoneType"}.get(moment, "OSError")] * 2


@pytest.mark.usefixtures("real_pauses")
def test_a_step_in_a_thread_gives_up_too(cluster: LocalCluster) -> None:
    hotel, seen = Service(cluster, OSError()), []

    def flow(ctx: Context) -> None:
        with ThreadPoolExecutor(1) as pool:

            def car() -> None:
                seen.append(pool.submit(ctx.step, "hotel", book))
                has_begun.wait()
                raise PermanentError

            def book() -> None:
                has_begun.set()
                hotel.call()

            has_begun = threading.Event()
            with contextlib.suppress(PermanentError):
                ctx.step("car", car)
            ctx.step("cancel", int)

    assert (finish(cluster, flow, retry=PATIENT).state, len(hotel.calls_s)) == ("SUCCEEDED", 1)
    assert isinstance(seen[0].exception(), OSError)


@pytest.mark.usefixtures("real_pauses")
def test_a_task_group_cancels_a_pause_in_every_run(cluster: LocalCluster) -> None:
    hotel = Service(cluster, OSError())

    async def flow(ctx: Context) -> None:
        async def car() -> None:
            while not hotel.calls_s:  # noqa: ASYNC110
                await asyncio.sleep(0)
            raise PermanentError

        with contextlib.suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                group.create_task(ctx.astep("hotel", hotel.call))
                group.create_task(ctx.astep("car", car))
        await ctx.asleep(2 * DAY)

    assert (finish(cluster, flow, retry=PATIENT).state, len(hotel.calls_s)) == ("SUCCEEDED", 1)


def test_steps_keep_their_tries_while_the_handler_waits_for_all(cluster: LocalCluster) -> None:
    hotel, car = Service(cluster, OSError(), OSError()), Service(cluster, PermanentError())

    async def flow(ctx: Context) -> None:
        await asyncio.gather(ctx.astep("car", car.call), ctx.astep("hotel", hotel.call), return_exceptions=True)
        await ctx.astep("mail", int)

    assert (finish(cluster, flow, retry=THRICE).state, len(hotel.calls_s)) == ("SUCCEEDED", 3)


def test_each_step_has_one_key_for_all_its_tries(cluster: LocalCluster) -> None:
    keys: dict[str, list[str]] = {"run": [], "charge": [], "refund": []}
    effects: list[Any] = []

    def flow(ctx: Context) -> None:
        def act(name: str) -> None:
            keys[name].append(ctx.idempotency_key)
            keys["run"].append(ctx.run_idempotency_key)
            with ctx.dedup() as once:
                if not once.done:
                    effects.append(name)
            if len(keys[name]) == 1:
                raise OSError

        for name in ("charge", "refund"):
            ctx.step(name, act, name)
            keys["run"].append(ctx.idempotency_key)

    assert (finish(cluster, flow).state, effects) == ("SUCCEEDED", ["charge", "refund"])
    assert [len(set(some)) for some in keys.values()] == [1, 1, 1]
    assert len({some[0] for some in keys.values()}) == 3


def test_a_thread_of_a_step_never_gets_the_runs_key_in_place_of_the_steps(cluster: LocalCluster) -> None:
    keys = []

    async def flow(ctx: Context) -> None:
        def read() -> None:
            keys.append(ctx.idempotency_key == ctx.run_idempotency_key)

        await ctx.astep("copies its context", asyncio.to_thread, read)
        await asyncio.get_running_loop().run_in_executor(None, read)
        in_pool = partial(asyncio.get_running_loop().run_in_executor, None, read)
        await ctx.astep("does not, but runs alone", lambda: in_pool())
        await asyncio.gather(ctx.astep("one", lambda: in_pool()), ctx.astep("of two", int))

    ended = finish(cluster, flow)
    assert (ended.state, keys) == ("DEAD_LETTER", [False, True, False])
    assert "pass it to the thread" in ended.error


def test_a_thread_never_takes_the_key_of_one_step_into_another(cluster: LocalCluster) -> None:
    keys: list[str] = []

    def flow(ctx: Context) -> None:
        with ThreadPoolExecutor(1) as pool:
            key = ctx.step("charge", lambda: pool.submit(lambda: ctx.idempotency_key).result())
            pool.submit(ctx.step, "refund", keys.append, key).result()

    ended = finish(cluster, flow)
    assert (ended.state, "pass it to the thread" in ended.error, keys) == ("DEAD_LETTER", True, [])


BRIEF = RetryPolicy(max_attempts=3, initial_backoff=0.2)


@pytest.mark.usefixtures("real_pauses")
def test_a_branch_that_goes_on_leaves_the_others_their_tries(cluster: LocalCluster) -> None:
    declined, flaky, tries_before_mail = Service(cluster, PermanentError()), Service(cluster, OSError(), OSError()), []

    async def flow(ctx: Context) -> None:
        async def pay(name: str, card: Service) -> None:
            try:
                await ctx.astep(f"pay {name}", card.call)
            except PermanentError:
                await ctx.astep(f"mail {name}", lambda: tries_before_mail.append(len(flaky.calls_s)))

        await asyncio.gather(pay("ada", flaky), pay("bob", declined))
        await ctx.asleep(0)

    assert (finish(cluster, flow, retry=BRIEF).state, tries_before_mail) == ("SUCCEEDED", [3])


@pytest.mark.usefixtures("real_pauses")
def test_a_pools_next_step_leaves_the_others_their_tries(cluster: LocalCluster) -> None:
    flaky, has_begun, failed = Service(cluster, OSError(), OSError()), threading.Event(), []

    def pay(name: str) -> None:
        if name == "declined":
            has_begun.wait()
            raise PermanentError
        if name == "flaky":
            has_begun.set()
            flaky.call()

    def flow(ctx: Context) -> None:
        with ThreadPoolExecutor(2) as pool:
            paid = {name: pool.submit(ctx.step, name, pay, name) for name in ("declined", "flaky", "next")}
        failed.extend(name for name, one in paid.items() if one.exception())

    assert (finish(cluster, flow, retry=BRIEF).state, failed) == ("SUCCEEDED", ["declined"])


@pytest.mark.usefixtures("real_pauses")
def test_a_concurrent_compensation_ends_the_tries_too(cluster: LocalCluster) -> None:
    hotel, car = Service(cluster, OSError()), Service(cluster, PermanentError())

    async def flow(ctx: Context) -> None:
        try:
            await asyncio.gather(ctx.astep("hotel", hotel.call), ctx.astep("car", car.call))
        except PermanentError:
            await asyncio.gather(ctx.astep("cancel hotel", int), ctx.astep("cancel car", int))

    assert (finish(cluster, flow, retry=PATIENT).state, len(hotel.calls_s)) == ("SUCCEEDED", 1)


@pytest.mark.usefixtures("real_pauses")
@pytest.mark.parametrize("is_async", [False, True])
def test_a_handler_that_takes_outcomes_one_by_one_leaves_steps_their_tries(
    cluster: LocalCluster, is_async: bool
) -> None:
    flaky, has_begun, tries_before_mail = Service(cluster, OSError(), OSError()), threading.Event(), []

    def pay() -> None:
        has_begun.set()
        flaky.call()

    def decline() -> None:
        has_begun.wait()
        raise PermanentError

    def mail() -> None:
        tries_before_mail.append(len(flaky.calls_s))

    def flow(ctx: Context) -> None:
        with ThreadPoolExecutor(2) as pool:
            for paid in as_completed([pool.submit(ctx.step, "ada", pay), pool.submit(ctx.step, "bob", decline)]):
                try:
                    paid.result()
                except PermanentError:
                    ctx.step("mail", mail)

    async def async_flow(ctx: Context) -> None:
        for paid in asyncio.as_completed([ctx.astep("ada", pay), ctx.astep("bob", asyncio.to_thread, decline)]):
            try:
                await paid
            except PermanentError:
                await ctx.astep("mail", mail)

    ended = finish(cluster, async_flow if is_async else flow, retry=BRIEF)
    assert (ended.state, tries_before_mail) == ("SUCCEEDED", [3])


@pytest.mark.usefixtures("real_pauses")
@pytest.mark.parametrize("is_nested", [False, True])
@pytest.mark.parametrize("can_capture", [True, False])
def test_the_next_steps_of_a_branch_precede_the_compensation(
    cluster: LocalCluster, can_capture: bool, is_nested: bool
) -> None:
    effects, is_caught = [], asyncio.Event()
    later = ["capture", "book", "invoice", "mail", "archive", "report"]

    async def call(name: str) -> None:
        effects.append(name)
        if name == "reserve":
            raise PermanentError
        if name == "authorize":
            await is_caught.wait()
        if name == "capture" and not can_capture:
            raise OSError

    async def flow(ctx: Context) -> None:
        async def pay() -> None:
            for name in ("authorize", *later):
                step = ctx.astep(name, call, name)
                await (asyncio.gather(step) if is_nested else step)

        try:
            await asyncio.gather(ctx.astep("reserve", call, "reserve"), pay())
        except PermanentError:
            is_caught.set()
            await ctx.astep("refund", call, "refund")
        await ctx.asleep(1)

    assert finish(cluster, flow, retry=BRIEF).state == "SUCCEEDED"
    assert effects[2:] == [*(later if can_capture else ["capture"] * 3), "refund"]


def test_a_later_run_may_cancel_an_interrupted_step_before_it_begins(cluster: LocalCluster) -> None:
    async def flow(ctx: Context) -> None:
        has_authorized = asyncio.Event()

        async def reserve() -> None:
            await has_authorized.wait()
            raise PermanentError

        async def pay() -> None:
            await ctx.astep("authorize", has_authorized.set)
            await ctx.astep("capture", asyncio.Event().wait)

        tasks = asyncio.create_task(ctx.astep("reserve", reserve)), asyncio.create_task(pay())
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        tasks[1].cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await ctx.asleep(1)
        await ctx.asleep(1)

    assert finish(cluster, flow).state == "SUCCEEDED"


def test_a_step_that_begins_before_a_waiting_call_is_concurrent(
    cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The whole first try of "capture" then fits into the time for which "note" lets the branches react.
    monkeypatch.setattr(ordering, "_REACTION_ITERATIONS", 3_000)
    errors = [OSError()]

    def capture() -> None:
        if errors:
            raise errors.pop()

    async def flow(ctx: Context) -> None:
        has_authorized, has_failed = asyncio.Event(), asyncio.Event()

        async def reserve() -> None:
            await has_authorized.wait()
            raise PermanentError

        async def pay() -> None:
            await ctx.astep("authorize", has_authorized.set)
            await ctx.astep("capture", capture)

        branches = ctx.astep("reserve", reserve), pay(), ctx.astep("pack", has_failed.wait)
        tasks = [asyncio.create_task(branch) for branch in branches]
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        has_failed.set()
        await ctx.astep("note", int)
        await asyncio.gather(*tasks, return_exceptions=True)
        await ctx.asleep(1)

    assert (finish(cluster, flow, retry=BRIEF).state, errors) == ("SUCCEEDED", [])


def test_a_later_run_waits_for_a_branch_that_was_between_two_steps(cluster: LocalCluster) -> None:
    effects = []

    async def flow(ctx: Context) -> None:
        has_authorized = asyncio.Event()

        async def reserve() -> None:
            await has_authorized.wait()
            raise PermanentError

        async def pay() -> None:
            await ctx.astep("authorize", effects.append, "authorize")
            has_authorized.set()
            await ctx.astep("capture", effects.append, "capture")
            await ctx.astep("book", effects.append, "book")

        try:
            await asyncio.gather(ctx.astep("reserve", reserve), pay())
        except PermanentError:
            await ctx.astep("refund", effects.append, "refund")
        await ctx.asleep(1)

    assert (finish(cluster, flow).state, effects) == ("SUCCEEDED", ["authorize", "capture", "book", "refund"])


def test_a_branch_that_awaits_something_else_begins_no_step_after_the_compensation(cluster: LocalCluster) -> None:
    effects, outcomes = [], []

    async def flow(ctx: Context) -> None:
        has_refunded, has_authorized = asyncio.Event(), asyncio.Event()

        async def reserve() -> None:
            await has_authorized.wait()
            raise PermanentError

        async def pay() -> None:
            await ctx.astep("authorize", effects.append, "authorize")
            has_authorized.set()
            await has_refunded.wait()
            await ctx.astep("capture", effects.append, "capture")

        paying = asyncio.create_task(pay())
        try:
            await asyncio.gather(ctx.astep("reserve", reserve), paying)
        except PermanentError:
            await ctx.astep("refund", effects.append, "refund")
        has_refunded.set()
        outcomes.extend(map(str, await asyncio.gather(paying, return_exceptions=True)))
        await ctx.asleep(1)

    assert (finish(cluster, flow).state, effects) == ("SUCCEEDED", ["authorize", "refund"])
    assert ["the step 'capture' would overtake" in outcome for outcome in outcomes] == [True, True]


@pytest.mark.parametrize("is_nested", [False, True])
def test_no_gather_returns_a_suspension_as_a_result(cluster: LocalCluster, is_nested: bool) -> None:
    card, seen = Service(cluster, OSError()), []

    async def flow(ctx: Context) -> None:
        async def pay() -> list[Any]:
            seen.append(outcomes := await asyncio.gather(ctx.astep("card", card.call), return_exceptions=True))
            return outcomes

        seen.append(await (asyncio.gather(pay(), return_exceptions=True) if is_nested else pay()))

    assert (finish(cluster, flow, retry=THRICE).state, card.calls_s) == ("SUCCEEDED", [0, 60])
    assert seen == [["ok"], [["ok"]] if is_nested else ["ok"]]


def test_a_step_in_a_thread_pool_has_its_context(cluster: LocalCluster) -> None:
    keys = set()

    def flow(ctx: Context) -> None:
        def pay() -> None:
            assert current_context() is ctx
            keys.add(current_context().idempotency_key)

        keys.add(ctx.idempotency_key)
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(lambda name: ctx.step(name, pay), "ab"))

    assert (finish(cluster, flow, retry=THRICE).state, len(keys)) == ("SUCCEEDED", 3)


def test_a_step_that_returns_a_generator_is_told_to_return_a_list(cluster: LocalCluster) -> None:
    def flow(ctx: Context) -> None:
        ctx.step("count", lambda: (number for number in range(3)))

    assert "'count' returned a generator, which never runs: return a list" in finish(cluster, flow).error
