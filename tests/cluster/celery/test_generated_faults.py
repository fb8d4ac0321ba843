"""Runs a generated mix of tasks while workers, their helpers and leaders die, and checks Celery's promises."""

import random
from typing import Any

import psutil
import pytest
from celery import chord, states
from celery.exceptions import ChordError, WorkerLostError

from tests.cluster.celery.conftest import NewShop
from tests.cluster.celery.shop import Shop
from tests.cluster.harness import Cluster
from tests.cluster.processes import Process
from tests.soak import seeds
from tests.waiting import until

POOLS = ("prefork", "threads", "gevent", "solo")
FAULTS = ("worker", "machine", "leader", "stop", "silence")
SLOTS = 2


class Mix:
    """The sent tasks by name, and what is expected of them."""

    def __init__(self, shop: Shop, choices: random.Random) -> None:
        self._shop, self._choices = shop, choices
        self.results: dict[str, Any] = {}
        self.late: set[str] = set()
        self.revoked: set[str] = set()
        # Each chord's result, and the names of its members. The first of them also names its callback.
        self.chords: list[tuple[Any, list[str]]] = []

    def _call(self) -> Any:
        name, is_late = f"task-{len(self.results)}", self._choices.random() < 0.4
        seconds = self._choices.choice((0, 0, 0, 0.01, 0.2))
        call = self._shop.call("note_late" if is_late else "note", name, seconds, priority=self._choices.randrange(10))
        self.results[name] = call.freeze()
        self.late |= {name} if is_late else set()
        return call

    def send_one(self) -> None:
        kind, app = self._choices.random(), self._shop.app
        if kind < 0.1:
            header = [self._call() for _ in range(3)]
            result = chord(header, app.signature("shop.finale", [f"end-{header[0].args[0]}"]), app=app).apply_async()
            self.chords.append((result, [call.args[0] for call in header]))
            return
        call = self._call()
        if kind < 0.2:
            self.revoked.add(call.args[0])
            app.control.revoke(call.id)
        call.apply_async(countdown=self._choices.choice((None, None, 0.3)))

    def check(self, kills: int) -> None:
        starts, dead = self._shop.starts, self._shop.dead_letters()
        assert set(dead.values()) <= {"billiard.exceptions.WorkerLostError"}
        assert len(dead) + sum(starts[name] - 1 for name in self.late - self.revoked) <= SLOTS * kills
        for name, result in self.results.items():
            if name in self.revoked:
                assert (starts[name], result.state) == (0, states.REVOKED), name
            elif name in self.late:
                assert (result.result, result.id in dead) == (name, False), name
            elif result.id in dead:
                assert starts[name] <= 1, name
                assert isinstance(result.result, WorkerLostError), name
            else:
                assert (starts[name], result.result) == (1, name)
        for result, names in self.chords:
            assert result.ready(), names
            assert starts[f"end-{names[0]}"] <= 1
            assert len(self._shop.jobs(result.id)) == (not isinstance(result.result, ChordError)), names
            if not dead.keys() & {result.id, *(self.results[name].id for name in names)}:
                assert result.result == names


@pytest.mark.parametrize("seed", seeds(1, 6))
def test_no_task_is_lost_and_only_late_tasks_start_twice(new_shop: NewShop, cluster: Cluster, seed: int) -> None:
    choices, shop = random.Random(seed), new_shop(cluster, {"send_timeout": 60}, task_track_started=True)
    mix = Mix(shop, choices)

    def start_worker() -> Process:
        return shop.start_worker(f"--pool={choices.choice(POOLS)}")

    worker = start_worker()
    rounds, tasks_per_fault = (3, 40) if seed else (1, 15)
    faults = choices.sample(FAULTS, len(FAULTS)) * rounds
    for fault in faults:
        started = shop.starts.total()
        for _ in range(tasks_per_fault):
            mix.send_one()
        until(lambda: shop.starts.total() > started + 5)  # noqa: B023
        if fault == "leader":
            leader = cluster.nodes[cluster.leader()]
            leader.kill()
            leader.start()
            cluster.wait_serving()
            continue
        if fault == "silence":
            shop.silence(worker).resume()
            continue
        if fault == "stop":
            psutil.Process(worker.pid).terminate()
            until(lambda: not worker.alive)  # noqa: B023
        else:
            shop.kill(worker, with_helper=fault == "machine")
        worker = start_worker()
    shop.wait_idle()
    mix.check(kills=faults.count("worker") + faults.count("machine"))
