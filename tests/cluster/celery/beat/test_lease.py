"""The stock `celery beat` under its lease."""

import itertools
import os
import signal
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import psutil
import pytest
from celery import Celery
from celery.beat import PersistentScheduler

from raftsched.client import ExecutionState, JobState
from tests.cluster.celery.beat.support import every, senders, sent, start_beat, use_django, wait_logged
from tests.cluster.celery.conftest import NewShop
from tests.cluster.celery.shop import Shop
from tests.cluster.harness import Cluster
from tests.cluster.processes import Process
from tests.waiting import until


def turns(shop: Shop, entry: str = "often") -> list[int]:
    """Returns the process id of each run of messages from one sender."""
    return [pid for pid, _ in itertools.groupby(senders(shop, entry))]


def wait_sending(shop: Shop, beat: Process) -> None:
    before = len(sent(shop, "often"))

    def is_sending() -> bool:
        beat.require_alive()
        return senders(shop, "often")[before:][-2:] == [beat.pid] * 2

    until(is_sending, f"{beat.name} sends", every_s=0.3)


def lease_states(shop: Shop) -> set[JobState]:
    return {job.state for job in shop.client.list(linearizable=True) if job.handler == "beat-lease:shop"}


@pytest.fixture
def django_shop(new_shop: NewShop, node: Cluster, monkeypatch: pytest.MonkeyPatch) -> Shop:
    shop = new_shop(node, beat_scheduler="django", beat_schedule=every(0.3, "often"))
    use_django(shop, monkeypatch)
    return shop


def test_of_two_django_beats_one_sends_and_the_other_takes_over_when_it_is_killed(django_shop: Shop) -> None:
    shop = django_shop
    first = start_beat(shop)
    wait_sending(shop, first)
    # A quiet beat meets the transport only in its first send.
    second = start_beat(shop, is_quiet=True)
    wait_logged(second, "waits for its lease")
    wait_sending(shop, first)
    first.kill()
    wait_sending(shop, second)
    assert second.terminate() == 0
    assert turns(shop) == [first.pid, second.pid]
    assert lease_states(shop) == {JobState.SUCCEEDED}


def test_the_next_holder_continues_from_the_last_run_without_a_shared_file(new_shop: NewShop, node: Cluster) -> None:
    """By its own file, each beat would take the hourly entry for overdue. The quiet one is about to send it."""
    shop = new_shop(node, {"beat": False}, beat_schedule=every(0.3, "often") | every(3_600, "hourly"))
    for number in range(3):
        with Celery(set_as_current=False) as app:
            scheduler = PersistentScheduler(app, schedule_filename=str(shop.directory / f"beat{number}"))
            scheduler.add(
                name="hourly", task="shop.note", schedule=3_600, last_run_at=app.now() - timedelta(days=1 + number)
            )
            scheduler.close()
        beat = start_beat(shop, is_quiet=number == 2)
        wait_sending(shop, beat)
        assert beat.terminate() == 0
    assert senders(shop, "hourly") == [shop.processes[0].pid]


@pytest.mark.soak
def test_a_run_is_not_repeated_by_the_next_holder(django_shop: Shop) -> None:
    shop = django_shop
    shop.settings["beat_schedule"] |= every(20, "rare")
    first = start_beat(shop)
    wait_sending(shop, first)
    second = start_beat(shop)
    until(lambda: sent(shop, "rare"), deadline_s=60)
    first.kill()
    wait_sending(shop, second)
    assert senders(shop, "rare") == [first.pid]


@pytest.mark.soak
@pytest.mark.parametrize("is_quiet", [False, True])
def test_frozen_holders_send_nothing_afterwards_and_leave_no_dead_letter(
    new_shop: NewShop, node: Cluster, is_quiet: bool
) -> None:
    shop = new_shop(node, beat_schedule=every(0.3, "often"))
    holder = start_beat(shop, is_quiet=is_quiet)
    wait_sending(shop, holder)
    other = start_beat(shop, is_quiet=is_quiet)
    wait_logged(other, "waits for its lease")
    expected = [holder.pid]
    for _ in range(6):
        waits = holder.log_path.read_text().count("waits for its lease")
        # It freezes while it sleeps. In the middle of a send, only a shared state could prevent that send.
        until(lambda pid=holder.pid: "nanosleep" in Path(f"/proc/{pid}/wchan").read_text())
        holder.freeze()
        wait_sending(shop, other)
        holder.thaw()
        wait_logged(holder, "waits for its lease", waits + 1)
        holder, other = other, holder
        expected.append(holder.pid)
    assert holder.terminate() == 0
    wait_sending(shop, other)
    waiting = start_beat(shop)
    wait_logged(waiting, "waits for its lease")
    assert (waiting.terminate(), other.terminate()) == (0, 0)
    assert turns(shop) == [*expected, other.pid]
    assert lease_states(shop) == {JobState.SUCCEEDED}
    assert not list(shop.client.find_executions(state=ExecutionState.DEAD_LETTER, linearizable=True))


@pytest.mark.soak
def test_beat_outlasts_an_outage(new_shop: NewShop, tmp_path: Path) -> None:
    with closing(Cluster(tmp_path / "cluster", nodes=1)) as cluster:
        shop = new_shop(cluster.start(), beat_schedule=every(0.3, "often"))
        beat = start_beat(shop)
        wait_sending(shop, beat)
        cluster.nodes[1].kill()
        wait_logged(beat, "waits for its lease", times=2)
        cluster.nodes[1].start()
        wait_sending(shop, beat)
        # The tasks have no worker. The lease causes no problem.
        assert {one.queue for one in shop.client.health().problems} <= {f"{shop.namespace}.celery"}


@pytest.mark.soak
def test_embedded_and_detached_beats_take_turns(new_shop: NewShop, node: Cluster) -> None:
    shop = new_shop(node, beat_schedule=every(0.3, "often") | every(1, "plain"))
    worker = shop.start_worker("--beat", f"--schedule={shop.directory / 'embedded'}")
    shop.wait_started("often", "plain", times=2)
    pid_file, log = shop.directory / "beat.pid", shop.directory / "detached.log"
    start_beat(shop, "--detach", f"--pidfile={pid_file}", f"--logfile={log}")
    detached = psutil.Process(int(until(lambda: pid_file.exists() and pid_file.read_text())))
    try:
        until(lambda: log.exists() and "waits for its lease" in log.read_text())
        (embedded,) = turns(shop)
        os.kill(worker.pid, signal.SIGTERM)
        until(lambda: turns(shop) == [embedded, detached.pid] and not worker.alive)
        assert worker.exit_code == 0
        assert set(senders(shop, "plain")) <= {worker.pid, embedded, detached.pid}
    finally:
        detached.kill()
