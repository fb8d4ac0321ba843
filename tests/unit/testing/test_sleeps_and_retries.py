"""A flow's sleeps, and steps with a retry policy, against a real node with a simulated clock."""

import asyncio
from collections.abc import Callable
from datetime import datetime
from typing import Any

import pytest

from raftsched.client import (
    Backoff,
    Context,
    InvalidField,
    RetryAfter,
    RetryPolicy,
    Snooze,
    Worker,
)
from raftsched.client.flows import run, sleeps
from raftsched.testing import LocalCluster
from tests.unit.testing.conftest import MONDAY
from tests.unit.testing.timed_flows import DAY, THRICE, Service, finish


def test_sleeps_follow_the_clusters_clock(cluster: LocalCluster) -> None:
    mail = Service(cluster)

    def flow(ctx: Context) -> None:
        ctx.sleep(DAY)
        ctx.step("first", mail.call)
        ctx.sleep_until(MONDAY + 3 * DAY)
        ctx.sleep_until(MONDAY)
        ctx.sleep(0.5)
        ctx.step("second", mail.call)

    assert (finish(cluster, flow).state, mail.calls_s) == ("SUCCEEDED", [86_400, 3 * 86_400 + 0.5])


def test_sleeps_retries_and_snoozes_work_together(cluster: LocalCluster) -> None:
    service, snoozes = Service(cluster, OSError(), Snooze(5), OSError()), [Snooze(1)]

    def flow(ctx: Context) -> None:
        ctx.sleep(10)
        ctx.with_retry(THRICE).step("call", service.call)
        if snoozes:
            raise snoozes.pop()

    assert (finish(cluster, flow).state, service.calls_s) == ("SUCCEEDED", [10, 70, 75, 195])


@pytest.mark.parametrize(
    ("call", "field"),
    [
        (lambda ctx: ctx.sleep(367 * DAY), "duration"),
        (lambda ctx: ctx.sleep(float("nan")), "duration"),
        (lambda ctx: ctx.sleep("1h"), "duration"),
        (lambda ctx: ctx.sleep_until(datetime.fromisoformat("2025-04-01")), "time"),
        (lambda ctx: ctx.sleep_until(5), "time"),
        (lambda ctx: ctx.wait(signal="raftsched.sleep"), "signal"),
        (lambda ctx: ctx.with_retry(3), "retry"),
        (lambda ctx: ctx.with_retry(RetryPolicy(max_attempts=-1)), "retry.max_attempts"),
        (lambda ctx: ctx.with_retry(RetryPolicy(initial_backoff=60, max_backoff=1)), "retry.max_backoff"),
        (lambda ctx: ctx.with_retry(RetryPolicy(jitter=2)), "retry.jitter"),
        (lambda ctx: ctx.with_retry(RetryPolicy(non_retryable_errors=(OSError,))), "retry.non_retryable_errors"),
        (lambda ctx: ctx.with_retry(RetryPolicy(non_retryable_errors=("Declined",))), "retry.non_retryable_errors"),
    ],
)
def test_a_bad_argument_is_a_permanent_error(
    app: Worker, cluster: LocalCluster, call: Callable[[Context], object], field: str
) -> None:
    app.handler("flow")(call)
    cluster.add_worker(app)
    cluster.client.create("flow")
    with pytest.raises(InvalidField) as refusal:
        cluster.run_one()
    assert (refusal.value.field.partition("[")[0], refusal.value.permanent) == (field, True)


def test_a_step_gets_the_default_attempts_and_backoff_if_its_policy_names_neither(cluster: LocalCluster) -> None:
    step = Service(cluster, *(ConnectionError("down") for _ in range(20)))
    finish(cluster, lambda ctx: ctx.with_retry(RetryPolicy(non_retryable_errors=("KeyError",))).step("call", step.call))
    assert len(step.calls_s) == 10
    assert 38 * 60 < step.calls_s[-1] < 52 * 60


@pytest.mark.parametrize(
    ("settings", "calls_s"),
    [
        ({"max_attempts": 3}, [0, 1, 3]),
        ({"max_attempts": 5, "multiplier": 3, "max_backoff": 10}, [0, 1, 4, 13, 23]),
        ({"max_attempts": 4, "backoff": Backoff.LINEAR}, [0, 1, 3, 6]),
        ({"backoff": Backoff.FIXED, "initial_backoff": 7_200}, [0, 7_200, 14_400]),
        ({"max_attempts": 9, "max_elapsed": 10}, [0, 1, 3, 7]),
        ({"non_retryable_errors": ("OSError",)}, [0]),
    ],
)
def test_a_steps_policy_means_what_it_means_for_a_job(
    cluster: LocalCluster, settings: dict[str, Any], calls_s: list[int]
) -> None:
    step, job = (Service(cluster, *(ConnectionError("down") for _ in range(9))) for _ in range(2))
    (plain := Worker()).handler("plain")(lambda _ctx: job.call())
    cluster.add_worker(plain)
    cluster.client.create("plain", retry=(policy := RetryPolicy(**settings)))
    ended = finish(cluster, lambda ctx: ctx.with_retry(policy).step("call", step.call))
    assert step.calls_s == job.calls_s == calls_s
    assert (ended.state, ended.error_class) == ("DEAD_LETTER", "ConnectionError")
    assert ended.error.startswith("ConnectionError: down (the retry policy of the step 'call' allows no further try)")


def test_the_step_sets_its_pauses_and_keeps_its_keyword_arguments(cluster: LocalCluster) -> None:
    service, caught = Service(cluster, RetryAfter(5), Snooze(100), Snooze(100), OSError()), []

    def flow(ctx: Context) -> None:
        try:
            assert ctx.with_retry(THRICE).step("call", service.call, retry="mine") == "mine"
        except Exception as error:  # noqa: BLE001
            caught.append(error)

    assert (finish(cluster, flow).state, service.calls_s, caught) == ("SUCCEEDED", [0, 5, 105, 205, 325], [])


def test_a_job_that_starts_at_most_once_pauses_in_place(cluster: LocalCluster) -> None:
    service = Service(cluster, OSError(), Snooze(5), OSError())
    cluster.drain()
    ended = finish(cluster, lambda ctx: ctx.with_retry(THRICE).step("call", service.call), at_most_once=True)
    assert (ended.state, len(service.calls_s), ended.journal.entries) == ("SUCCEEDED", 4, 3)


def test_a_step_that_begins_during_the_check_of_a_pause_is_suspended_too(
    cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second = Service(cluster, OSError()), Service(cluster)
    send, on_check = run._send, list[Callable[[], object]]()

    async def observed(request: Any, client: Any) -> Any:
        if type(request).__name__ == "CheckWaitRequest":
            on_check[-1]()
        return await send(request, client)

    async def flow(ctx: Context) -> None:
        is_checking, loop = asyncio.Event(), asyncio.get_running_loop()
        on_check.append(lambda: loop.call_soon_threadsafe(is_checking.set))

        async def late() -> None:
            await is_checking.wait()
            await ctx.astep("second", second.call)

        await asyncio.gather(ctx.with_retry(THRICE).astep("first", first.call), late())

    monkeypatch.setattr(run, "_send", observed)
    assert (finish(cluster, flow).state, first.calls_s, second.calls_s) == ("SUCCEEDED", [0, 60], [60])


def test_a_stop_ends_a_pause_in_place(cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sleeps, "is_clock_simulated", lambda: False)
    service, patient = Service(cluster, OSError()), RetryPolicy(initial_backoff=DAY)
    job = {"at_most_once": True, "run_timeout": 3, "retry": RetryPolicy(max_attempts=1)}
    ended = finish(cluster, lambda ctx: ctx.with_retry(patient).step("call", service.call), **job)
    assert (ended.error_class, len(service.calls_s)) == ("raftsched.RunTimeout", 1)


def test_a_test_gets_a_final_error_itself(app: Worker, cluster: LocalCluster) -> None:
    service = Service(cluster, ConnectionError("down"))

    @app.handler("flow")
    def flow(ctx: Context) -> None:
        try:
            ctx.step("call", service.call)
        finally:
            ctx.step("clean up", int)

    cluster.add_worker(app)
    cluster.client.create("flow", retry=RetryPolicy(non_retryable_errors=("ConnectionError",)))
    with pytest.raises(ConnectionError, match="is final"):
        cluster.run_until_idle()
    (letter,) = cluster.client.dead_letters()
    assert (letter.execution.attempt, letter.execution.error_class) == (1, "ConnectionError")


def test_a_failed_compensation_is_retried_although_it_wraps_a_last_trys_error(cluster: LocalCluster) -> None:
    card, refunds = Service(cluster, *[OSError()] * 9), list[OSError]()

    def undo(cause: OSError) -> None:
        refunds.append(cause)
        if len(refunds) == 1:
            raise RuntimeError("no refund") from cause

    def flow(ctx: Context) -> None:
        try:
            ctx.with_retry(THRICE).step("card", card.call)
        except OSError as error:
            ctx.step("refund", undo, error)
            raise

    ended = finish(cluster, flow, retry=RetryPolicy(max_attempts=5))
    assert (ended.error_class, len(card.calls_s), len(refunds)) == ("OSError", 3, 2)
