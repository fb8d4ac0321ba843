"""The statistics of handlers, through the client."""

from datetime import timedelta

import pytest

from raftsched.client import HandlerOrder, InvalidField, JobSpec
from raftsched.internal.v1 import command_pb2
from raftsched.node.timings_loop import BACKLOG_EVERY_S
from raftsched.store import keys
from tests.unit.api.harness import Harness
from tests.unit.api.queues.support import timings_loop

SECOND = timedelta(seconds=1)


async def run(harness: Harness, handler: str, count: int, seconds: float, namespace: str = "default") -> None:
    await harness.client.create_many([JobSpec(handler, namespace=namespace)] * count)
    leased, started_ms = harness.lease_after(seconds=2), harness.core.now_ms
    harness.advance(seconds=seconds)
    harness.core.succeed(leased, started_ms=started_ms)


async def test_a_slower_handler_comes_first_beside_its_earlier_figures(harness: Harness) -> None:
    client, began = harness.client, harness.now
    assert (await client.handler_stats()).handlers == ()
    await run(harness, "mail.send", 40, 0.1)
    harness.advance(hours=3)
    await run(harness, "mail.send", 10, 4)
    await run(harness, "report", 12, 10, namespace="bank")
    timings_loop(harness.core).poll(0, is_draining=False)

    report = await client.handler_stats(linearizable=True)
    mail, other = report.handlers
    assert (report.total, report.slower, other.namespace, other.slowdown) == (2, 1, "bank", None)
    assert (report.periods.period, report.periods.before_time) == (timedelta(hours=1), began)
    assert mail.slowdown
    assert mail.before
    assert (mail.slowdown.factor, mail.slowdown.runs) == (pytest.approx(40, 0.2), 10)
    assert (mail.before.attempts, mail.before.slot_share, mail.before.attempts_per_s) == (40, 1, 40 / 7_200)
    assert (mail.current.slot_time, mail.current.slot_share, mail.current.mean_wait) == (40 * SECOND, 0.25, 2 * SECOND)
    assert (sum(mail.steps.attempts), len(mail.steps.p95_ms)) == (50, len(report.periods.step_times))

    (first,) = (await client.handler_stats(order=HandlerOrder.P95, limit=1)).handlers
    (found,) = (await client.handler_stats(text="MAIL", period=timedelta(days=1))).handlers
    (alone,) = (await client.handler_stats(namespace="bank")).handlers
    assert (first.handler, found.current.attempts, found.before, alone.current.slot_share) == ("report", 50, None, 1)
    with pytest.raises(InvalidField, match="10 minutes"):
        await client.handler_stats(period=7)


async def test_failed_and_timed_out_attempts_count_in_run_time(harness: Harness) -> None:
    await harness.create("slow", run_timeout=5 * SECOND)
    await harness.create("slow")
    leased = harness.lease_after(seconds=0)
    harness.core.started(leased)
    harness.advance(seconds=6)
    renewal = {"session": leased.session, "held_tokens": keys.pack_id(leased.token)}
    harness.core.apply(command_pb2.Command(renew=command_pb2.Renew(sessions=[renewal])))
    harness.core.apply(command_pb2.Command(tick=command_pb2.Tick(limit=10)))
    harness.core.fail(leased)
    timings_loop(harness.core).poll(0, is_draining=False)
    (slow,) = (await harness.client.handler_stats(linearizable=True)).handlers
    assert (slow.current.attempts, slow.current.failed) == (2, 2)
    assert slow.current.slot_time == 5 * SECOND


async def test_many_handlers_are_proposed_at_a_bounded_rate_and_listed_in_pages(harness: Harness) -> None:
    await harness.client.create_many([JobSpec(f"h{number:03}") for number in range(250)])
    harness.core.succeed(harness.lease_after(seconds=0))
    loop, totals = timings_loop(harness.core), []
    for turn in (0, 0.5, 1, 2):
        loop.poll(turn * BACKLOG_EVERY_S, is_draining=False)
        totals.append((await harness.client.handler_stats(limit=1, linearizable=True)).total)
    assert totals == [100, 100, 200, 250]
    report = await harness.client.handler_stats(order=HandlerOrder.NAME, limit=240, linearizable=True)
    assert [one.handler for one in report.handlers] == [f"h{number:03}" for number in range(240)]
