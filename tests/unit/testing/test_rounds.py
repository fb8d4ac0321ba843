"""A flow that continues as new keeps its job, and begins with other arguments and an empty journal."""

import contextlib
from datetime import timedelta
from typing import Any

import pytest

from raftsched.client import InvalidField, PermanentError, Worker, current_context
from raftsched.model import limits
from raftsched.testing import LocalCluster

DAY = timedelta(days=1)


def execution_of(cluster: LocalCluster, job: int) -> Any:
    return cluster.client.get_execution(cluster.client.get(job).last_execution_id)


@pytest.mark.parametrize("is_async", [False, True])
def test_each_round_has_new_arguments_steps_keys_and_spawns(app: Worker, cluster: LocalCluster, is_async: bool) -> None:
    keys: list[str] = []
    double = app.task(name="double")(lambda n: 2 * n)

    def poll() -> None:
        keys.append(current_context().idempotency_key)

    def count(n: int, total: int = 0) -> int:
        ctx = current_context()
        ctx.step("poll", poll)
        parts = ctx.spawn([double.prepare(n)])
        ctx.wait()
        total += sum(parts.results())
        return ctx.continue_as_new(task.prepare(n - 1, total)) if n > 1 else total

    async def acount(n: int, total: int = 0) -> int:
        ctx = current_context()
        await ctx.astep("poll", poll)
        parts = await ctx.aspawn([double.prepare(n)])
        await ctx.await_()
        total += sum([one async for one in parts.aresults()])
        return await ctx.acontinue_as_new(task.prepare(n - 1, total)) if n > 1 else total

    task = app.task(name="count")(acount if is_async else count)

    @app.task(name="parent")
    def parent() -> int:
        parts = current_context().spawn([task.prepare(4)])
        current_context().wait()
        return sum(parts.results())

    cluster.add_worker(app)
    sent = parent.send()
    cluster.run_until_idle()
    assert (sent.result(), len(keys), len(set(keys))) == (20, 4, 4)
    assert cluster.sent(task) == [{"n": 4}]
    journal = execution_of(cluster, cluster.jobs(task)[0].id).journal
    assert (journal.round, journal.entries) == (3, 3)


@pytest.mark.parametrize("is_triggered", [False, True])
def test_returned_signals_are_forgotten_and_others_carry_over(
    app: Worker, cluster: LocalCluster, is_triggered: bool
) -> None:
    @app.task(name="collect")
    def collect(got: list[str]) -> list[str]:
        ctx = current_context()
        value = ctx.wait(signal="last" if len(got) == 2 else "item")
        return [*got, value] if len(got) == 2 else ctx.continue_as_new(collect.prepare([*got, value]))

    cluster.add_worker(app)
    job = collect.using(delay=DAY * is_triggered).send([]).job_id
    if is_triggered:
        cluster.client.trigger(job)
    for name, value in (("last", "z"), ("item", "a"), ("item", "b")):
        assert cluster.client.signal(job, name, value)
        cluster.run_until_idle()
    ended = execution_of(cluster, job)
    assert (cluster.client.get_value(ended.id), ended.journal.warning) == (["a", "b", "z"], "")


def test_the_key_and_the_cleanup_outlast_a_round(app: Worker, cluster: LocalCluster) -> None:
    effects: list[str] = []
    close = app.task(name="close")(lambda: effects.append("closed"))

    @app.task(name="watch", key="watch", if_running="skip")
    def watch(n: int) -> None:
        ctx = current_context()
        if not n:
            ctx.on_cancel("close", close.prepare())
        ctx.sleep(DAY)
        ctx.continue_as_new(watch.prepare(n + 1))

    cluster.add_worker(app)
    sent = watch.send(0)
    cluster.advance(3.5 * DAY)
    assert (watch.send(0).job_id, execution_of(cluster, sent.job_id).journal.round) == (sent.job_id, 3)
    sent.cancel()
    cluster.run_until_idle()
    assert effects == ["closed"]


@pytest.mark.parametrize("afresh", [False, True])
def test_a_replay_stays_in_its_round(app: Worker, cluster: LocalCluster, afresh: bool) -> None:
    paid, errors = [], [PermanentError()]

    @app.task(name="bill")
    def bill(month: int) -> int:
        ctx = current_context()
        ctx.step("pay", lambda: paid.append((month, ctx.idempotency_key)))
        if month == 2 and errors:
            raise errors.pop()
        return month if month == 3 else ctx.continue_as_new(bill.prepare(month + 1))

    cluster.raise_errors = False
    cluster.add_worker(app)
    sent = bill.send(1)
    cluster.run_until_idle()
    cluster.client.replay([execution_of(cluster, sent.job_id).id], afresh=afresh)
    cluster.run_until_idle()
    assert (sent.result(), [month for month, _ in paid]) == (3, [1, 2, 2, 3] if afresh else [1, 2, 3])
    assert len({key for _, key in paid}) == len(paid)


@pytest.mark.parametrize(("is_cancelled", "state"), [(False, "DEAD_LETTER"), (True, "SUCCEEDED")])
def test_it_is_refused_while_children_are_unfinished(
    app: Worker, cluster: LocalCluster, is_cancelled: bool, state: str
) -> None:
    child = app.task(name="child")(lambda: None)

    @app.task(name="hasty")
    def hasty(is_first: bool) -> None:
        if is_first:
            parts = current_context().spawn([child.using(delay=DAY).prepare()])
            if is_cancelled:
                parts.cancel()
            current_context().continue_as_new(hasty.prepare(False))

    cluster.raise_errors = False
    cluster.add_worker(app)
    sent = hasty.send(True)
    cluster.run_until_idle()
    ended = execution_of(cluster, sent.job_id)
    assert (ended.state, "while a child is unfinished" in ended.error) == (state, not is_cancelled)


def test_it_is_refused_for_another_task(app: Worker, cluster: LocalCluster) -> None:
    other = app.task(name="other")(lambda: None)

    @app.task(name="flow")
    def flow() -> None:
        with contextlib.suppress(InvalidField):
            current_context().continue_as_new(other.prepare())

    cluster.raise_errors = False
    cluster.add_worker(app)
    flow.send()
    assert "a flow continues with its own task, flow" in str(cluster.run_one().error)


def test_a_full_journal_names_the_cure(app: Worker, cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "JOURNAL_MAX_BYTES", 2_500)
    pages: list[int] = []

    @app.task(name="crawl")
    def crawl(rounds: int, size: int) -> None:
        for page in range(size):
            current_context().step(f"page {page}", lambda page=page: pages.append(page) or "x" * 1_000)
        if rounds > 1:
            current_context().continue_as_new(crawl.prepare(rounds - 1, size))

    cluster.raise_errors = False
    cluster.add_worker(app)
    in_rounds, at_once = crawl.send(3, 2), crawl.send(1, 6)
    cluster.run_until_idle()
    assert (execution_of(cluster, in_rounds.job_id).state, len(pages)) == ("SUCCEEDED", 6 + 3)
    assert "2,500 bytes of results" in (error := execution_of(cluster, at_once.job_id).error)
    assert "continue_as_new" in error


def test_each_round_has_its_own_key_outside_steps(app: Worker, cluster: LocalCluster) -> None:
    blocks: list[int] = []
    keys: dict[int, set[tuple[str, str]]] = {}
    mail = app.task(name="mail")(lambda: None)

    @app.task(name="loop")
    def loop(n: int) -> None:
        ctx = current_context()
        keys.setdefault(n, set()).add((ctx.run_idempotency_key, ctx.idempotency_key))
        with ctx.dedup() as once:
            if not once.done:
                blocks.append(n)
        mail.using(request_id=ctx.idempotency_key).send()
        ctx.sleep(DAY)
        ctx.continue_as_new(loop.prepare(n + 1))

    cluster.add_worker(app)
    loop.send(0)
    cluster.advance(3.5 * DAY)
    assert cluster.check_flows(app).problems == []
    assert (blocks, len(cluster.jobs(mail))) == ([0, 1, 2, 3], 4)
    ((run_key, _),) = keys[0]
    assert [*keys.values()] == [{(run_key, f"{run_key}-{n:016x}" if n else run_key)} for n in range(4)]
    cluster.advance(10 * DAY)
    kept = [cluster.client.get_key(f"{run_key}-{n:016x}") is not None for n in (1, 13)]
    assert kept == [False, True]


def test_a_signal_that_is_sent_again_after_its_wait_reaches_the_next_round(app: Worker, cluster: LocalCluster) -> None:
    refreshes: list[str] = []

    @app.task(name="mirror")
    def mirror() -> None:
        ctx = current_context()
        ctx.wait(signal="refresh")
        ctx.step("refresh", refreshes.append, "refresh")
        ctx.sleep(60)
        ctx.continue_as_new(mirror.prepare())

    cluster.add_worker(app)
    sent = mirror.send()
    # The first two come before the wait, and count as one. So do the last two.
    assert [sent.signal("refresh"), sent.signal("refresh")] == [True, False]
    cluster.run_until_idle()
    assert (len(refreshes), sent.signal("refresh"), sent.signal("refresh")) == (1, False, False)
    cluster.advance(DAY)
    assert len(refreshes) == 2
