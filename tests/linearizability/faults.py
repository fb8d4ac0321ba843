"""The faults of a run, and their seeded order.

A fault is a generator that yields the seconds until its next step. An episode overlaps a main fault with up to two
further faults, and ends when all nodes serve again. A round has one episode for each main fault.
"""

import heapq
import itertools
import random
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack

from tests.linearizability.history import Stopwatch
from tests.linearizability.injector import Injector, between
from tests.waiting import sleep_while, until

Steps = Iterator[float]
Fault = Callable[[Injector, random.Random], Steps]

# Followers elect a new leader after 1.1 to 1.8 s, and a lone leader steps down after 2 s.
AROUND_AN_ELECTION_S = (0.5, 4.0)
BEYOND_AN_ELECTION_S = (2.5, 3.5)
POLL_S = 0.1
WATCH_EVERY_S = 0.25


def _victim(injector: Injector, rng: random.Random, among: Sequence[int]) -> Generator[float, None, int]:
    """Waits until one of these nodes runs, and returns it. The leader is preferred half of the time."""
    order, prefers_leader = rng.sample(among, len(among)), rng.random() < 0.5
    while not (running := [node for node in order if node in injector.running()]):
        yield POLL_S
    return injector.leader if prefers_leader and injector.leader in running else running[0]


def kill(injector: Injector, rng: random.Random) -> Steps:
    """Kills one node, or sometimes all running nodes."""
    victim = yield from _victim(injector, rng, injector.nodes)
    with ExitStack() as kills:
        for node in injector.running() if rng.random() < 0.2 else [victim]:
            kills.enter_context(injector.killed(node))
        yield rng.uniform(0, 2)


def pause(injector: Injector, rng: random.Random) -> Steps:
    with injector.paused((yield from _victim(injector, rng, injector.nodes))):
        yield rng.uniform(*AROUND_AN_ELECTION_S)


def suspend(injector: Injector, rng: random.Random) -> Steps:
    with injector.suspended((yield from _victim(injector, rng, injector.nodes))):
        yield rng.uniform(*AROUND_AN_ELECTION_S)


def isolate_leader(injector: Injector, rng: random.Random) -> Steps:
    with injector.partitioned(between([injector.leader], injector.others(injector.leader)), loses=rng.random() < 0.5):
        yield rng.uniform(*BEYOND_AN_ELECTION_S)


def split(injector: Injector, rng: random.Random) -> Steps:
    """Partitions a minority from the other nodes, or from all but one of them."""
    minority = rng.sample(injector.nodes, len(injector.nodes) // 2)
    majority = injector.others(*minority)
    if rng.random() < 0.4:
        majority.remove(rng.choice(majority))
    with injector.partitioned(between(minority, majority), loses=rng.random() < 0.5):
        yield rng.uniform(*AROUND_AN_ELECTION_S)


def block_one_way(injector: Injector, rng: random.Random) -> Steps:
    """Blocks either all messages to a node or all messages from it."""
    node = yield from _victim(injector, rng, injector.nodes)
    blocks_inbound = rng.random() < 0.5
    links = [(other, node) if blocks_inbound else (node, other) for other in injector.others(node)]
    with injector.partitioned(links, loses=rng.random() < 0.5):
        yield rng.uniform(*AROUND_AN_ELECTION_S)


def empty_disk(injector: Injector, rng: random.Random) -> Steps:
    node = yield from _victim(injector, rng, injector.nodes)
    with injector.killed(node):
        injector.empty_disk(node)
        yield rng.uniform(0, 1)
    yield rng.uniform(1, 2)


def deliver_late(injector: Injector, rng: random.Random) -> Steps:
    """Tries to get the leader re-elected, then delivers its old term's messages to one node, then isolates
    the leader.
    """
    leader = injector.leader
    behind = rng.choice(injector.others(leader))
    late = (leader, behind)
    with injector.partitioned([late], loses=False):
        with injector.partitioned(between([behind], injector.others(behind)) - {late}, loses=True):
            # The leader steps down with the longest log, which favours it in the next election.
            with injector.partitioned(list(itertools.permutations(injector.others(behind), 2)), loses=True):
                yield rng.uniform(2.1, 2.6)
            yield rng.uniform(1.5, 2.3)
        yield rng.uniform(1, 2)
    yield rng.uniform(0.3, 1)
    with injector.partitioned(between([injector.leader], injector.others(injector.leader)), loses=True):
        yield rng.uniform(*BEYOND_AN_ELECTION_S)


def wake_deposed_leader(injector: Injector, rng: random.Random) -> Steps:
    """Deposes a suspended leader, and resumes it in a minority together with a node that has lost its disk.

    If the emptied node counted towards a quorum, the old leader would have a majority.
    """
    old = injector.leader
    minority = [old, *rng.sample(injector.others(old), len(injector.nodes) // 2 - 1)]
    majority = injector.others(*minority)
    with ExitStack() as afterwards:
        with injector.suspended(old), injector.partitioned(between(minority, majority), loses=True):
            yield rng.uniform(*BEYOND_AN_ELECTION_S)
            emptied = yield from _victim(injector, rng, majority)
            rest = [node for node in majority if node != emptied]
            afterwards.enter_context(injector.partitioned(between([*minority, emptied], rest), loses=True))
            with injector.killed(emptied):
                injector.empty_disk(emptied)
            while injector.cluster.status(emptied) is None:
                yield POLL_S
        yield rng.uniform(*BEYOND_AN_ELECTION_S)


# An episode may empty only one disk, so these faults empty none.
FURTHER_FAULTS: tuple[Fault, ...] = (kill, pause, suspend, isolate_leader, split, block_one_way)
MAIN_FAULTS: tuple[Fault, ...] = (
    kill,
    pause,
    isolate_leader,
    block_one_way,
    empty_disk,
    deliver_late,
    wake_deposed_leader,
)


def inject_faults(injector: Injector, stopwatch: Stopwatch, seed: int, seconds: float) -> None:
    """Runs episodes for `seconds`, and for at least one round. Raises AssertionError if a node fails unexpectedly."""
    rng = random.Random(f"{seed} faults")
    injector.wait_recovered()
    for round_number in itertools.count():
        for main in rng.sample(MAIN_FAULTS, len(MAIN_FAULTS)):
            sleep_while("the calm between two episodes", rng.uniform(0.3, 1.5))
            if round_number and stopwatch.now_s() >= seconds:
                return
            further = rng.choices(FURTHER_FAULTS, k=rng.randint(0, 2))
            starts = [(0.0, main), *((rng.uniform(0.1, 3), fault) for fault in further)]
            injector.note("episode: " + ", ".join(fault.__name__ for _, fault in starts))
            # Each fault gets a separate random generator, so that the timing of a run does not change later episodes.
            _overlap(
                injector, stopwatch, [(at_s, fault(injector, random.Random(rng.random()))) for at_s, fault in starts]
            )
            injector.wait_recovered()


def _overlap(injector: Injector, stopwatch: Stopwatch, faults: Sequence[tuple[float, Steps]]) -> None:
    """Starts each fault after its delay, and watches the nodes until all faults have ended."""
    began_s = watched_s = stopwatch.now_s()
    due = sorted((began_s + delay_s, number, steps) for number, (delay_s, steps) in enumerate(faults))

    def advance() -> bool:
        nonlocal watched_s
        while due and due[0][0] <= stopwatch.now_s():
            _, number, steps = heapq.heappop(due)
            if (wait_s := next(steps, None)) is not None:
                heapq.heappush(due, (stopwatch.now_s() + wait_s, number, steps))
        if stopwatch.now_s() >= watched_s + WATCH_EVERY_S:
            injector.watch()
            watched_s = stopwatch.now_s()
        return not due

    until(advance, "the faults of an episode end", deadline_s=90, every_s=0.02)
