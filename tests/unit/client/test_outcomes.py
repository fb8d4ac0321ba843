"""A handler's exception is reported to the cluster with the right class, delay and retry behaviour."""

import logging
import pickle
from datetime import timedelta

import pytest

from raftsched.client import Context, RetryAfter, Snooze, Worker
from raftsched.client.attempt.dedup import KeyBusy
from raftsched.client.messages.failure_reports import class_names, report_of
from raftsched.client.worker import runners
from tests.unit.client import handlers_for_processes as handlers
from tests.unit.client.scripted_cluster import ScriptedCluster, serving


class Declined(ValueError):
    pass


class RateLimited(RetryAfter):
    def __init__(self, delay: float) -> None:
        self.delay = delay  # type: ignore[assignment]


class BrokenStr(Exception):
    def __str__(self) -> str:
        raise RuntimeError("no words")


async def test_a_failure_names_its_class_and_base_classes() -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses)

        @worker.handler("charge")
        async def charge(_context: Context, _payload: bytes) -> None:
            raise Declined("no funds")

        async with serving(worker):
            (entry,) = cluster.add("charge")
            await cluster.until(lambda: bool(entry.errors))
        ((failure,),) = [message.failures for message in cluster.all_messages("fail")]
        assert failure.error_class == f"{__name__}.Declined"
        assert list(failure.error_bases) == ["ValueError", "Exception", "BaseException"]
        assert (failure.retry_after_ms, failure.snooze, failure.permanent) == (0, False, False)


async def test_retry_after_and_snooze_report_their_delays() -> None:
    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses)

        @worker.handler("limited")
        async def limited(_context: Context, _payload: bytes) -> None:
            try:
                raise Declined("429")
            except Declined as error:
                raise RetryAfter(timedelta(minutes=2)) from error

        @worker.handler("early", inline=True)
        def early(_context: Context, _payload: bytes) -> None:
            raise Snooze(0.25, "not before noon")

        worker.handler("process", process=True)(handlers.snooze)
        async with serving(worker):
            for name in ("limited", "early", "process"):
                cluster.add(name)
                await cluster.until(lambda: len(cluster.all_messages("fail")) == len(cluster.entries))
            await cluster.until(lambda: worker.stats.snoozed == 2)
            assert worker.stats.failed == 1
        limited_, early_, process_ = (message.failures[0] for message in cluster.all_messages("fail"))
        assert (limited_.retry_after_ms, limited_.snooze) == (120_000, False)
        # RetryAfter is reported with the class of its cause.
        assert limited_.error_class == f"{__name__}.Declined"
        assert "429" in limited_.error
        assert (early_.retry_after_ms, early_.snooze, early_.error) == (250, True, "not before noon")
        assert (process_.retry_after_ms, process_.snooze) == (60_000, True)


@pytest.mark.parametrize("delay", [-1.0, timedelta(days=31)])
def test_the_constructors_reject_a_delay_out_of_range(delay: float | timedelta) -> None:
    with pytest.raises(ValueError, match="is not between"):
        RetryAfter(delay)
    with pytest.raises(ValueError, match="is not between"):
        Snooze(delay)


@pytest.mark.parametrize("delay", [0, 0.0001, timedelta(0)])
def test_a_zero_delay_means_immediately_and_not_the_retry_policy(delay: float | timedelta) -> None:
    # HTTP servers do send "Retry-After: 0".
    assert report_of(RetryAfter(delay)).retry_after_ms == 1
    assert report_of(Snooze(delay)).retry_after_ms == 1


@pytest.mark.parametrize("error", [RetryAfter(30), Snooze(0.25, "not before noon"), KeyBusy("k"), RateLimited(5.0)])
def test_the_exceptions_survive_pickling(error: RetryAfter | Snooze) -> None:
    came = pickle.loads(pickle.dumps(error))
    assert (type(came), str(came), vars(came)) == (type(error), str(error), vars(error))


def test_the_class_names_of_a_deep_hierarchy_are_truncated() -> None:
    kind: type[Exception] = Exception
    for number in range(30):
        kind = type("E" * 300 + str(number), (kind,), {})
    names = class_names(kind())
    assert len(names) == 16
    assert max(map(len, names)) == 200
    assert report_of(kind("x")).classes == names


async def test_a_failure_is_reported_even_if_the_exception_or_a_log_filter_is_broken() -> None:
    tree: list[object] = []
    for _ in range(100_000):
        tree = [tree]
    errors = [RateLimited(5.0), RateLimited(1e9), BrokenStr(), ValueError("cannot be printed", tree), OSError("disk")]

    def refuse(record: logging.LogRecord) -> bool:
        if "disk" in record.getMessage():
            raise LookupError("a filter that does not work")
        return True

    async with ScriptedCluster() as cluster:
        worker = Worker(cluster.addresses, concurrency=1)

        @worker.handler("fail")
        async def fail(_context: Context, payload: bytes) -> None:
            raise errors[int(payload)]

        runners.logger.addFilter(refuse)
        try:
            async with serving(worker):
                entries = [cluster.add("fail", payload=b"%d" % number)[0] for number in range(len(errors))]
                await cluster.until(lambda: cluster.states(entries) == {"FAILED"})
        finally:
            runners.logger.removeFilter(refuse)
    failures = [failure for message in cluster.all_messages("fail") for failure in message.failures]
    assert [failure.retry_after_ms for failure in failures] == [5_000, 0, 0, 0, 0]
    assert "RateLimited, which cannot be reported: ValueError: 11574 days" in failures[1].error
    assert "BrokenStr" in failures[2].error
