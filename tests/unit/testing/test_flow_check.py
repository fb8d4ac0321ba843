"""New code is checked against the journals of unfinished flows, and a test cluster's worker is replaced."""

import asyncio
import threading
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
import sqlalchemy as sql

from raftsched.api.access.required_roles import PUBLIC_RULES
from raftsched.client import (
    App,
    Context,
    InvalidField,
    JobSpec,
    JobState,
    JournalMismatch,
    PermissionDenied,
    RetryPolicy,
    Snooze,
    SyncClient,
    current_context,
)
from raftsched.client.tasks.sending import Outgoing
from raftsched.client.transport import read_only
from raftsched.outbox.sqlalchemy import Outbox
from raftsched.testing import FlowCheck, FlowProblem, LocalCluster
from tests.unit.pages import ROOT, code_blocks
from tests.unit.testing.distinct_signals import queue
from tests.waiting import EXPIRING_S

Handler = Callable[[Context], Any]
PASSED = FlowCheck(1, [])
effects: list[str] = []


def effect(name: str) -> str:
    effects.append(name)
    return name


def app_with(flow: Handler, **settings: Any) -> App:
    app = App(**settings)
    app.handler("flow")(flow)
    app.handler("checked.child")(lambda _context: 7)
    return app


def start(cluster: LocalCluster, flow: Handler, count: int = 1) -> App:
    cluster.add_worker(app := app_with(flow))
    cluster.raise_errors = False
    for number in range(count):
        cluster.client.create("flow", payload=number)
    cluster.run_until_idle()
    return app


def settled_index(cluster: LocalCluster) -> int:
    """Returns the log's index once the node has finished the work that it has deferred."""
    indexes = [-1]
    while len(indexes) < 3 or len(set(indexes[-3:])) > 1:
        cluster.jump(0)
        indexes.append(cluster.client.status().applied_index)
    return indexes[-1]


def check(cluster: LocalCluster, app: App) -> FlowCheck:
    """Also asserts that the check has called no step, and has added nothing to the log."""
    effects.clear()
    index = settled_index(cluster)
    result = cluster.check_flows(app)
    assert (effects, settled_index(cluster)) == ([], index)
    return result


def problem_of(cluster: LocalCluster, flow: Handler, **settings: Any) -> FlowProblem:
    (problem,) = check(cluster, app_with(flow, **settings)).problems
    return problem


def waits(ctx: Context) -> None:
    ctx.step("charge", effect, "charge")
    ctx.wait(signal="paid")
    ctx.step("ship", effect, "ship")


def inserts_a_step(ctx: Context) -> None:
    ctx.step("audit", effect, "audit")
    waits(ctx)


def sleeps(ctx: Context) -> None:
    ctx.on_cancel("undo", JobSpec("checked.child"))
    ctx.progress(1)
    ctx.sleep(60)


def pauses(ctx: Context) -> None:
    ctx.step("flaky", lambda: effect("flaky") + 1)  # type: ignore[operator]


def spawns(ctx: Context) -> None:
    def children() -> Iterator[JobSpec]:
        effect("generator")
        yield from [JobSpec("checked.child")] * 200

    parts = ctx.spawn(children())
    ctx.wait()
    assert sum(parts.results()) == 1400
    ctx.spawn([JobSpec("endless", queue="nobody")], key="more")
    ctx.wait()


async def gathers(ctx: Context) -> None:
    assert await asyncio.gather(*(ctx.astep(name, effect, name) for name in "abc")) == ["a", "b", "c"]
    await ctx.await_(signal="paid")


@pytest.mark.parametrize("flow", [waits, sleeps, pauses, spawns, gathers])
def test_the_same_code_passes_and_a_new_first_step_fails(cluster: LocalCluster, flow: Handler) -> None:
    assert check(cluster, start(cluster, flow)) == PASSED
    problem = problem_of(cluster, inserts_a_step)
    assert problem.would_fail
    assert "has come to the step 'audit' without reaching" in problem.error


def test_a_handler_does_not_take_the_end_of_the_check_for_the_outcome_of_a_step(cluster: LocalCluster) -> None:
    async def flow(ctx: Context) -> None:
        await ctx.astep("charge", effect, "charge")
        effect(repr(await asyncio.gather(*(ctx.astep(name, effect, name) for name in "ab"), return_exceptions=True)))

    start(cluster, lambda ctx: ctx.step("charge", effect, "charge") + 1)
    assert check(cluster, app_with(flow)) == PASSED


def test_the_check_foretells_what_a_deployment_does(cluster: LocalCluster) -> None:
    old = start(cluster, waits, 3)
    jobs = [job.id for job in cluster.jobs()]
    cluster.client.signal(jobs[0], "paid")
    cluster.client.create("flow")
    result = check(cluster, new := app_with(inserts_a_step))
    (problem,) = result.problems
    assert (result.flows, problem.handler, sorted(problem.job_ids)) == (3, "flow", jobs)

    cluster.replace_worker(old, new)
    failed, fresh = sorted(cluster.run_until_idle(), key=lambda ran: ran.job_id)
    assert isinstance(failed.error, JournalMismatch)
    assert str(failed.error) in problem.error
    assert problem.execution_ids[problem.job_ids.index(failed.job_id)] == failed.execution_id
    assert fresh.snoozed
    with pytest.raises(InvalidField, match="old: is not a worker"):
        cluster.replace_worker(old, new)


def test_a_patch_answers_as_in_a_real_run_and_is_not_stored(cluster: LocalCluster) -> None:
    answers = []

    def patched(ctx: Context) -> None:
        answers.append(ctx.patched("early"))
        ctx.step("charge", effect, "charge")
        answers.append(ctx.patched("late"))
        ctx.step("ship", effect, "ship")

    start(cluster, lambda ctx: ctx.step("charge", effect, "charge") + 1)
    assert check(cluster, app_with(patched)) == PASSED
    assert answers == [False, True]


def test_no_patch_applies_where_a_run_was_cut_off_after_a_step(cluster: LocalCluster) -> None:
    answers = []

    async def hanging(ctx: Context) -> None:
        await ctx.astep("load", effect, "load")
        await asyncio.Event().wait()

    def patched(ctx: Context) -> None:
        ctx.step("load", effect, "load")
        answers.append(ctx.patched("provider"))
        raise Snooze(3_600)

    cluster.add_worker(old := app_with(hanging))
    cluster.raise_errors = False
    cluster.client.create("flow", run_timeout=1, retry=RetryPolicy(initial_backoff=60))
    cluster.run_until_idle()
    assert check(cluster, app_with(patched)) == PASSED
    cluster.replace_worker(old, app_with(patched))
    cluster.advance(600)
    assert answers == [False, False]


def test_a_rollback_before_a_patch_fails(cluster: LocalCluster) -> None:
    start(cluster, lambda ctx: inserts_a_step(ctx) if ctx.patched("audit") else None)
    assert problem_of(cluster, waits).would_fail


def test_an_early_return_fails_unless_it_is_declared(cluster: LocalCluster) -> None:
    start(cluster, waits)
    assert "has returned without reaching" in problem_of(cluster, lambda _ctx: None).error
    assert check(cluster, app_with(lambda ctx: ctx.end_early())) == PASSED


def test_a_changed_signature_or_result_type_fails(cluster: LocalCluster) -> None:
    def number() -> int:
        return 1

    def retyped(ctx: Context) -> None:
        ctx.step("charge", number)

    start(cluster, waits)
    assert "the result of the step 'charge' cannot be read" in problem_of(cluster, retyped).error

    def order(number: int) -> None:
        current_context().wait(signal=f"paid-{number}")

    def with_customer(number: int, customer: str) -> None:
        order(number + len(customer))

    def without_number() -> None:
        order(1)

    old = App(queues=["orders"])
    old.task(name="order")(order).send(1)
    cluster.add_worker(old)
    cluster.run_until_idle()
    for function, word in ((with_customer, "customer"), (without_number, "number")):
        (new := App(queues=["orders"])).task(name="order")(function)
        (problem,) = check(cluster, new).problems
        assert problem.would_fail
        assert word in problem.error


def shop(refund: Callable[..., None], name: str = "refund") -> App:
    """Its flows name their cleanups in their first round, and wait in the second."""

    def flow(ctx: Context) -> None:
        if ctx.json() is not None:
            for number in range(3):
                ctx.on_cancel(f"mail-{number}", JobSpec("mail", queue="other", payload=bytes(600_000)))
            ctx.on_cancel("refund", JobSpec("refund", payload=b'{"order": 7}'))
            if ctx.json():
                ctx.on_cancel("refund", None)
            ctx.continue_as_new(JobSpec("flow", payload=b"null"))
        ctx.wait(signal="paid")

    (app := app_with(flow)).task(name=name)(refund)
    return app


def test_a_cleanup_that_no_longer_fits_its_task_fails(cluster: LocalCluster) -> None:
    def refund(order: int) -> None: ...
    def with_reason(order: int, reason: str) -> None: ...
    def with_default(order: int, reason: str = "") -> None: ...

    cluster.add_worker(shop(refund))
    named, _withdrawn = (cluster.client.create("flow", payload=number).id for number in (0, 1))
    cluster.run_until_idle()
    assert check(cluster, shop(with_default)) == FlowCheck(2, [])
    for new, words in ((shop(with_reason), "does not fit refund"), (shop(refund, "repay"), "has no handler refund")):
        (problem,) = check(cluster, new).problems
        assert (problem.job_ids, problem.would_fail) == ([named], True)
        assert words in problem.error


def test_a_cleanup_that_stays_in_an_abandoned_queue_is_named(cluster: LocalCluster) -> None:
    def flow(ctx: Context) -> None:
        ctx.on_cancel("undo", JobSpec("checked.child", queue="old"))
        waits(ctx)

    start(cluster, flow)
    assert "cleanup checked.child stays in the queue old" in problem_of(cluster, flow).error
    assert check(cluster, app_with(flow, queues=["default", "old"])) == PASSED


def test_an_unread_signal_that_no_longer_fits_its_type_fails(cluster: LocalCluster) -> None:
    def expecting(kind: Any) -> Handler:
        def flow(ctx: Context) -> None:
            if ctx.json():
                ctx.sleep(60)
            ctx.wait(signal="paid", kind=kind)
            effect("after the wait")

        return flow

    start(cluster, expecting(int), 4)
    woken, early, fitting, _unsignalled = sorted(job.id for job in cluster.jobs())
    for job, value in ((woken, 7), (early, 7), (fitting, [7])):
        cluster.client.signal(job, "paid", value)
    assert check(cluster, app_with(expecting(int | list[int]))) == FlowCheck(4, [])
    problem = problem_of(cluster, expecting(list[int]))
    assert (sorted(problem.job_ids), problem.would_fail) == ([woken, early], True)
    assert "the wait for the signal 'paid' got a value that does not fit" in problem.error


def test_a_queued_signal_that_no_longer_fits_its_type_fails(cluster: LocalCluster) -> None:
    def expecting(kind: Any) -> Handler:
        def flow(ctx: Context) -> None:
            ctx.wait(signal="paid", kind=kind)
            ctx.sleep(60)

        return flow

    start(cluster, expecting(int | str))
    queue(cluster, cluster.jobs()[0].id, "paid", 7, 8, "nine")
    cluster.run_until_idle()
    assert check(cluster, app_with(expecting(int | str))) == PASSED
    assert "got a value that does not fit" in problem_of(cluster, expecting(int)).error


def test_a_flow_that_stays_in_an_abandoned_queue_is_named(cluster: LocalCluster) -> None:
    start(cluster, waits)
    problem = problem_of(cluster, waits, queues=["orders"])
    assert (problem.would_fail, "stays in the queue default" in problem.error) == (False, True)
    assert check(cluster, app_with(waits, queues=["orders", "default"])) == PASSED


def test_a_missing_handler_fails_only_in_the_queues_and_namespace_of_the_app(cluster: LocalCluster) -> None:
    start(cluster, waits)
    for settings, count in (({}, 1), ({"namespace": "*"}, 1), ({"queues": ["mail"]}, 0), ({"namespace": "test"}, 0)):
        (new := App(**settings)).handler("renamed")(waits)
        assert ["has no handler flow" in one.error for one in check(cluster, new).problems] == [True] * count


def test_changes_outside_steps_are_not_sent(cluster: LocalCluster) -> None:
    ids = []

    def flow(ctx: Context) -> None:
        with SyncClient() as client:
            ids.append(client.create("mail", queue="nobody", request_id="once").id)
            if len(ids) > 1:
                client.create("mail", request_id="new")
                client.create_many([JobSpec("mail")] * 2, request_id="many")
                client.signal(ctx.job_id, "paid")
                client.cancel(ids[0])
                client.pause_queue("default")
                client.put_keys({"key": b""})
                mail.using(request_id="task").send()
                mail.recurring("daily", cron="0 9 * * *").schedule()
        waits(ctx)

    class Sender:
        def send(self, _outgoing: Outgoing) -> None:
            effect("row")

        async def asend(self, outgoing: Outgoing) -> None:
            self.send(outgoing)

    start(cluster, flow)
    new = app_with(flow)
    new.sender = sender = Sender()
    mail = new.task(name="mail")(lambda: None)
    new.task(name="nightly", cron="0 3 * * *")(lambda: None)
    assert check(cluster, new) == PASSED
    assert ids[1] == ids[0]
    assert new.sender is sender


def test_the_check_adds_nothing_to_an_outbox(cluster: LocalCluster, tmp_path: Path) -> None:
    engine, metadata = sql.create_engine(f"sqlite:///{tmp_path}/shop.db", poolclass=sql.NullPool), sql.MetaData()
    outbox = Outbox(metadata)
    metadata.create_all(engine)

    def flow(ctx: Context) -> None:
        with engine.begin() as connection:
            outbox.add(connection, JobSpec("mail"), request_id="receipt")
        waits(ctx)

    start(cluster, flow)
    assert check(cluster, app_with(flow)) == PASSED
    with engine.connect() as connection:
        assert len(connection.execute(outbox.table.select()).all()) == 1


def test_a_new_loose_send_fails(cluster: LocalCluster) -> None:
    start(cluster, waits)
    problem = problem_of(cluster, lambda ctx: (cluster.client.create("mail"), waits(ctx)))
    assert problem.would_fail
    assert "sends mail outside of a step" in problem.error


def test_only_reads_pass_the_guard() -> None:
    passing = {path for path in PUBLIC_RULES if read_only.is_read(path)}
    reads = {path for path, rule in PUBLIC_RULES.items() if rule.reads}
    assert passing == reads - {"/raftsched.v1.ClusterService/Backup"}


def test_hooks_and_middleware_run_and_neither_they_nor_bare_threads_change_anything(cluster: LocalCluster) -> None:
    events = []

    def send() -> None:
        with pytest.raises(PermissionDenied, match="changes nothing"):
            cluster.client.create("mail")
        events.append("refused")

    def flow(ctx: Context) -> None:
        (thread := threading.Thread(target=send)).start()
        thread.join()
        waits(ctx)

    start(cluster, waits)
    new = app_with(flow)
    new.on_start(lambda: cluster.client.create("mail"))
    new.on_start(lambda: events.append("start"))
    new.on_stop(lambda: events.append("stop"))

    @new.middleware
    def audited(_ctx: Context) -> Iterator[None]:
        cluster.client.create("audit")
        events.append("middleware")
        yield

    assert check(cluster, new) == PASSED
    assert events == ["start", "middleware", "refused", "stop"]


def once(ctx: Context, key: str) -> None:
    with ctx.dedup(key) as block:
        if not block.done:
            block.result = effect(key)


def test_completed_keys_are_read_and_no_new_block_begins(cluster: LocalCluster) -> None:
    firsts = []

    def flow(ctx: Context) -> None:
        once(ctx, "old")
        firsts.append(ctx.claim_start())
        assert (ctx.get_key("old"), ctx.get_key("new")) == (b"old", None)
        ctx.step("charge", effect, "charge")
        raise ConnectionError

    start(cluster, flow)
    assert "ConnectionError" in problem_of(cluster, flow).error
    assert firsts == [True, False]
    problem = problem_of(cluster, lambda ctx: once(ctx, "new"))
    assert not problem.would_fail
    assert "claims a key that is not completed" in problem.error
    assert check(cluster, app_with(lambda ctx: (ctx.step("charge", effect, ""), once(ctx, "new")))) == PASSED


def test_a_snooze_passes_only_after_the_journal(cluster: LocalCluster) -> None:
    def snooze(_ctx: Context) -> None:
        raise Snooze(60, "too early")

    assert check(cluster, start(cluster, lambda ctx: (ctx.step("charge", effect, ""), snooze(ctx)))) == PASSED
    problem = problem_of(cluster, snooze)
    assert (problem.would_fail, "too early" in problem.error) == (False, True)


def test_the_context_has_the_payload_of_a_round_or_a_trigger(cluster: LocalCluster) -> None:
    large, seen = "x" * 3_000_000, []

    def flow(ctx: Context) -> None:
        seen.append((ctx.json(), ctx.last_progress and ctx.last_progress.value))
        if ctx.json() == "first":
            ctx.continue_as_new(JobSpec("flow", payload=b'"second"'))
        ctx.progress(5)
        ctx.wait(signal="paid")

    app = start(cluster, flow, 0)
    for payload in ("first", large):
        cluster.client.create("flow", payload=f'"{payload}"'.encode())
    cluster.client.trigger(cluster.client.create("flow", cron="0 9 1 1 *", payload=0).id, payload=b'"own"')
    cluster.run_until_idle()
    seen.clear()
    assert check(cluster, app) == FlowCheck(3, [])
    assert sorted(seen) == [("own", 5), ("second", 5), (large, 5)]


def test_a_flow_reads_its_upstreams(cluster: LocalCluster) -> None:
    seen = []

    def flow(ctx: Context) -> None:
        seen.append((ctx.all_upstreams, ctx.get_upstream_value(upstream)))
        waits(ctx)

    app = start(cluster, flow, 0)
    upstream = cluster.client.create("checked.child").id
    cluster.client.create("flow", depends_on=[upstream])
    cluster.run_until_idle()
    assert check(cluster, app) == PASSED
    assert seen[0] == seen[1]


def test_flows_that_will_not_run_again_and_plain_jobs_are_not_called(cluster: LocalCluster) -> None:
    def flow(ctx: Context) -> None:
        if ctx.json() == 0:
            ctx.spawn([JobSpec("endless", queue="nobody")])
        elif ctx.json() == 1:
            ctx.with_retry(RetryPolicy(max_attempts=1)).step("doomed", int, "no number")
        else:
            raise ConnectionError

    start(cluster, flow, 3)
    assert check(cluster, app_with(lambda _ctx: effect("handler"))) == FlowCheck(0, [])


async def test_a_handler_that_hangs_is_reported_and_soon_left_out(cluster: LocalCluster) -> None:
    calls = []

    async def hangs(ctx: Context) -> None:
        calls.append(ctx.job_id)
        await asyncio.Event().wait()

    await asyncio.to_thread(start, cluster, waits, 5)
    (problem,) = (await cluster.acheck_flows(app_with(hangs, stuck_after=EXPIRING_S))).problems
    assert (problem.would_fail, len(problem.job_ids), "hangs" in problem.error) == (False, 5, True)
    assert len(calls) <= 3


def test_the_flows_of_the_manual_work(cluster: LocalCluster, capsys: pytest.CaptureFixture[str]) -> None:
    names: dict[str, Any] = {"app": (app := App()), "current_context": current_context}
    for block in code_blocks(ROOT / "docs" / "long-flows.md", "python"):
        exec(block, names)
    cluster.add_worker(app)
    cancelled, shipped, feed = names["purchase"].send(1), names["purchase"].send(2), names["follow"].send("news")
    shipped.signal("shipped")
    cluster.advance(timedelta(minutes=3))
    assert check(cluster, app) == FlowCheck(3, [])
    cancelled.cancel()
    shipped.cancel()
    (*_, latest) = (ran for ran in cluster.advance(60) if ran.job_id == feed.job_id)
    assert names["follow"].arguments(latest.payload) == {"feed": "news", "cursor": 4}
    assert (cancelled.state(), shipped.state()) == (JobState.CANCELLED, JobState.CANCELLED)
    assert [line for line in capsys.readouterr().out.splitlines() if "refunded" in line] == [
        "refunded order 1, if it was charged"
    ]
