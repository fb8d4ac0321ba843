"""Tasks are sent with the default send timeout while the nodes of a real cluster fail."""

import asyncio
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

import pytest

from raftsched.client import RaftschedError, Task, Unavailable, Worker
from raftsched.client.transport.breaker import _MAX_PAUSE_S
from tests.cluster.harness import Cluster
from tests.waiting import sleep_while, until

pytestmark = pytest.mark.soak

# Each sender makes this many sends before a fault, and again after it.
SENDS = 20

# Sends one job and returns its id.
Send = Callable[[], int]


def new_task(cluster: Cluster, first_node: int | None = None) -> Task[[], None]:
    """Returns the task of a new application, which has no connection and knows of no failure."""
    app = Worker(list(cluster.addresses.values()))
    if first_node is not None:
        app.client._pool._next = first_node
    return app.task(name="nothing")(lambda: None)


def send(task: Task[[], None]) -> int:
    return task.send().job_id


def send_on_loop(task: Task[[], None]) -> int:
    return asyncio.run(task.asend()).job_id


@contextmanager
def every_send_makes_one_job(cluster: Cluster) -> Iterator[Callable[[], None]]:
    """Keeps sending during the block. Yields a function that waits until every sender has made further sends.

    Each node begins with a blocking and an asyncio sender. One more sender is a new application at each send.
    """
    senders: list[Send] = [
        partial(how, new_task(cluster, node)) for how in (send, send_on_loop) for node in cluster.nodes
    ]
    senders.append(lambda: send(new_task(cluster)))
    # The job id and the duration of each send, by sender.
    sent: list[list[tuple[int, float]]] = [[] for _ in senders]
    ended = threading.Event()

    def keep_sending(sender: Send, own: list[tuple[int, float]]) -> None:
        while not ended.wait(0.01):
            began_s = time.monotonic()
            own.append((sender(), time.monotonic() - began_s))

    def wait_for_sends() -> None:
        wanted = [len(own) + SENDS for own in sent]

        def have_sent() -> bool:
            for thread in threads:
                if thread.done():
                    thread.result()
            return all(len(own) >= count for own, count in zip(sent, wanted, strict=True))

        until(have_sent, "every sender has made further sends")

    with ThreadPoolExecutor(len(senders)) as pool:
        threads = [pool.submit(keep_sending, sender, own) for sender, own in zip(senders, sent, strict=True)]
        try:
            wait_for_sends()
            yield wait_for_sends
            wait_for_sends()
        finally:
            ended.set()
    for thread in threads:
        thread.result()
    job_ids, durations_s = zip(*(one for own in sent for one in own), strict=True)
    print(f"the slowest of {len(job_ids)} sends took {max(durations_s):.2f} s")
    assert sorted(job_ids) == sorted(job.id for job in cluster.api.list_jobs())


def test_sends_succeed_while_the_leader_is_killed(cluster: Cluster) -> None:
    with every_send_makes_one_job(cluster) as wait_for_sends:
        for _ in range(3):
            leader = cluster.nodes[cluster.leader()]
            leader.kill()
            wait_for_sends()
            leader.start()
            cluster.wait_serving()


def test_sends_succeed_while_the_leader_is_frozen(cluster: Cluster) -> None:
    with every_send_makes_one_job(cluster) as wait_for_sends:
        for _ in range(3):
            leader = cluster.nodes[cluster.leader()]
            leader.freeze()
            wait_for_sends()
            leader.thaw()
            cluster.wait_serving()


def test_sends_succeed_during_a_rolling_restart(cluster: Cluster) -> None:
    with every_send_makes_one_job(cluster) as wait_for_sends:
        for node in cluster.nodes.values():
            assert node.terminate() == 0
            node.start()
            cluster.wait_serving()
            wait_for_sends()


def is_rejected_by_breaker(sender: Send) -> bool:
    """Makes a send, which must fail. Returns whether it failed without trying a node."""
    began_s = time.monotonic()
    with pytest.raises(RaftschedError) as failure:
        sender()
    print(f"{type(failure.value).__name__} after {time.monotonic() - began_s:.3f} s")
    assert failure.value.retryable
    return isinstance(failure.value, Unavailable) and "nothing was sent, because a send failed" in str(failure.value)


@pytest.mark.parametrize("how", [send, send_on_loop])
@pytest.mark.parametrize(("fault", "recovery"), [("kill", "start"), ("freeze", "thaw")])
def test_sends_fail_at_once_during_an_outage_and_succeed_after_it(
    cluster: Cluster, fault: str, recovery: str, how: Callable[[Task[[], None]], int]
) -> None:
    task = new_task(cluster)
    job_ids = {how(task)}
    for node in cluster.nodes.values():
        getattr(node, fault)()
    assert not is_rejected_by_breaker(partial(how, task))
    assert is_rejected_by_breaker(partial(how, task))
    for _ in range(2):
        sleep_while("the outage outlasts the circuit breaker's pause", _MAX_PAUSE_S)
        assert not is_rejected_by_breaker(partial(how, task))
    sleep_while("the outage outlasts the pause after the last probe", _MAX_PAUSE_S)
    for node in cluster.nodes.values():
        getattr(node, recovery)()
    cluster.wait_serving()
    job_ids.add(how(task))
    assert job_ids <= {job.id for job in cluster.api.list_jobs()}
