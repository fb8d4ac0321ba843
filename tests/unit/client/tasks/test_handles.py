"""The handle of a sent task: its state, progress and cancel, and its use in `depends_on`."""

from collections.abc import Iterator
from datetime import timedelta

import pytest

from raftsched.cli.jobs.waiting import Waiter
from raftsched.client import (
    DependencyRule,
    IdempotencyConflict,
    InvalidField,
    JobFinished,
    JobNotFound,
    JobSpec,
    JobStateForbids,
    ResultRemoved,
    Retention,
    Worker,
    current_context,
)
from raftsched.testing import LocalCluster

app = Worker(["127.0.0.1:1"])


@app.task
def count() -> int:
    current_context().progress(3, total=4)
    return len(current_context().upstreams)


@app.task
def count_mail(to: str) -> None: ...


@app.task
def cancel_itself() -> bool:
    context = current_context()
    cancel_itself.sent(context.job_id).cancel()
    return app.client.get_execution(context.execution_id).cancel_requested


@app.task
def await_payment() -> int:
    return current_context().wait(signal="paid")


@pytest.fixture
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(app) as cluster:
        yield cluster


async def test_a_handle_follows_and_cancels_its_job(cluster: LocalCluster) -> None:
    sent, later = await count.asend(), await count.using(delay=60).asend()
    assert (await later.astate(), await later.aprogress()) == ("SCHEDULED", None)
    await cluster.arun_until_idle()
    assert (await sent.astate(), (await sent.aprogress()).value) == ("SUCCEEDED", 3)
    with pytest.raises(JobFinished):
        await sent.acancel()
    with pytest.raises(JobNotFound):
        await cancel_itself.sent(later.job_id).acancel()
    await later.acancel()
    await later.acancel()
    assert await later.astate() == "CANCELLED"


def test_a_handle_asks_a_running_handler_to_stop(cluster: LocalCluster) -> None:
    sent = cancel_itself.send()
    cluster.run_until_idle()
    assert (sent.result(), sent.state(), sent.progress()) == (True, "SUCCEEDED", None)


def test_a_handle_signals_its_job(cluster: LocalCluster) -> None:
    sent = await_payment.send()
    assert [sent.signal("paid", 120), sent.signal("paid", 120)] == [True, False]
    cluster.run_until_idle()
    assert sent.result() == 120


@pytest.mark.parametrize("width", [0, 2])
def test_depends_on_takes_any_number_of_handles(cluster: LocalCluster, width: int) -> None:
    last = count.using(depends_on=[count.send() for _ in range(width)], rule=DependencyRule.ALL_DONE).send()
    cluster.run_until_idle()
    assert last.result() == width


@pytest.mark.parametrize("rule", [DependencyRule.ANY_SUCCESS, DependencyRule.ANY_FAILED])
def test_a_rule_that_needs_an_upstream_refuses_an_empty_list(rule: DependencyRule) -> None:
    with pytest.raises(InvalidField, match="depends_on is empty"):
        count.using(depends_on=[], rule=rule)


def test_a_cancel_can_be_repeated_after_the_execution_was_cancelled(cluster: LocalCluster) -> None:
    sent = await_payment.send()
    cluster.run_until_idle()
    cluster.client.cancel_execution(cluster.client.get(sent.job_id).last_execution_id)
    sent.cancel()
    assert sent.state() == "CANCELLED"


def test_a_client_takes_handles_as_upstreams(cluster: LocalCluster) -> None:
    sent = count.send()
    assert cluster.client.create("last", depends_on=[sent]).depends_on == (sent.job_id,)
    (job,) = cluster.client.create_many([JobSpec("last", depends_on=[sent])])
    assert cluster.client.get(job).depends_on == (sent.job_id,)


@pytest.mark.parametrize("has_ended", [False, True])
def test_a_handle_does_not_wait_for_the_result_of_another_tasks_job(cluster: LocalCluster, has_ended: bool) -> None:
    sent = (count if has_ended else await_payment).send()
    cluster.run_until_idle()
    with pytest.raises(JobNotFound, match="has no job"):
        (await_payment if has_ended else count).sent(sent.job_id).result()


def test_a_handle_knows_that_its_removed_job_has_succeeded(cluster: LocalCluster) -> None:
    once = count.using(request_id="once", retention=Retention(max_age=timedelta(seconds=1)))
    sent = once.send()
    cluster.advance(60)
    assert not cluster.jobs()
    assert (once.send().job_id, sent.state(), sent.progress()) == (sent.job_id, "SUCCEEDED", None)
    with pytest.raises(ResultRemoved):
        sent.result()
    with pytest.raises(JobFinished):
        sent.cancel()
    with pytest.raises(JobStateForbids):
        sent.signal("paid")
    with pytest.raises(JobNotFound, match="has no job"):
        await_payment.sent(sent.job_id).state()
    waiter = Waiter(cluster.client, print)
    assert (waiter.job(sent.job_id).succeeded, waiter.executions([1]).succeeded) == (True, True)


@pytest.mark.parametrize("delays_s", [[0], [0, 0], [0, 600], [600, 0, 600]], ids=str)
def test_the_next_release_repeats_a_send_of_removed_jobs(cluster: LocalCluster, delays_s: list[int]) -> None:
    def mail(to: str) -> None: ...

    def send(name: str, run_timeout: int, to: str) -> list[int]:
        release = Worker(["127.0.0.1:1"])
        task = release.task(name=name, run_timeout=run_timeout, retention=Retention(max_age=timedelta(seconds=1)))(mail)
        calls = [task.using(delay=delay_s).prepare("bo" if delay_s else to) for delay_s in delays_s]
        return [sent.job_id for sent in release.send_many(calls, request_id="once")]

    first = send(count_mail.name, 10, "ada")
    cluster.advance(60)
    assert len(cluster.jobs()) == delays_s.count(600)
    assert send(count_mail.name, 20, "ada") == first
    for other in ((count_mail.name, 20, "eve"), ("other", 10, "ada")):
        with pytest.raises(IdempotencyConflict):
            send(*other)
