"""The scenarios of mixed fleets. Each draws its jobs, checks what users may expect, and returns what it measured."""

import math
import random
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from itertools import accumulate

from tests.sim.mixed_fleets.shares import TIERS, fair_slots
from tests.sim.mixed_fleets.world import HANDLERS, QUEUES, Fleet, Host, Run, Workload
from tests.sim.world.timeline import Violation

Scenario = Callable[[Fleet], str]

# A freed slot may stay empty for this long, while the result travels to the cluster and the next lease comes back.
REFILL_S = 0.05
# A job must start within this time if a slot is free for it.
START_S = 1.0
# The fraction of the slots that may be idle beside a backlog, apart from refills.
IDLE_FRACTION = 0.05
# A share may be off by this fraction of itself, plus this fraction of all slots.
SHARE_ERROR, FLEET_ERROR = 0.2, 0.03
# These many failures in a row pace a handler, or open a circuit breaker. Either then probes at least this often.
PACE_STREAK, BREAKER_STREAK, PROBE_S = 100, 25, 5
KEY_PER_JOB = "job {}"


def shares(fleet: Fleet) -> str:
    """Backlogs of unlike run times divide the fleet's slot time. One of them may have a limit or a common key."""
    rng = fleet.rng
    rng.choice(fleet.hosts).slowdown = rng.choice((1, 1, 2))
    workloads = _rivals(rng, fleet.slots, TIERS)
    fleet.start()
    caps, cap, last = {}, max(1, fleet.slots // 8), replace(workloads[-1], handler=HANDLERS[-1])
    if kind := rng.choice(("", "", "limit", "key")):
        workloads[-1] = replace(last, key="common", key_limit=cap) if kind == "key" else last
        caps[workloads[-1]] = cap
    if kind == "limit":
        fleet.put_limit("handler", last.handler, concurrency=cap)
    return _contend(fleet, workloads, fleet.slots, caps)


def contended_limit(fleet: Fleet) -> str:
    """The same shares divide a limit that covers all backlogs."""
    scope, limit = fleet.rng.choice(("queue", "tenant", "handler")), fleet.rng.randint(2, min(30, fleet.slots // 2))
    workloads = _rivals(fleet.rng, limit, [tier for tier in TIERS if tier != scope])
    fleet.start()
    fleet.put_limit(scope, getattr(workloads[0], scope), concurrency=limit)
    return _contend(fleet, workloads, limit, {})


def short_behind_long(fleet: Fleet) -> str:
    """Jobs of milliseconds arrive while jobs of up to minutes fill the fleet. They keep the first free slots."""
    rng, count = fleet.rng, 100
    long = Workload(rng.choice((20, 60, 120)), key=rng.choice(("", KEY_PER_JOB)))
    short = _sibling(replace(long, run_s=rng.choice((0.001, 0.005, 0.02)), key=""), rng.choice(TIERS), 1)
    fleet.start()
    fleet.send(long, 3 * fleet.slots + count)
    fleet.wait(long.run_s / 2)
    fleet.send(short, count)
    begun = len(fleet.runs)
    fleet.wait(long.run_s + START_S, lambda: len(fleet.runs) > begun)
    freed_s = fleet.now_s
    is_done = fleet.wait(START_S + count * (short.run_s + REFILL_S), lambda: not fleet.waiting[short])
    waited = f"{fleet.waiting[short]} of {count} short jobs wait {fleet.now_s - freed_s:.1f} s after a slot was freed"
    _require(is_done, f"long wait: {waited}: {short} behind {long}")
    fleet.wait(3 * START_S)
    since_s = fleet.now_s
    fleet.wait(3 * START_S)
    return f"{waited}; {_check_busy(fleet, [long], fleet.slots, since_s)}"


def burst(fleet: Fleet) -> str:
    """A burst that fits starts at once, and workers of equal size get equal parts."""
    fleet.hosts += [replace(host) for host in fleet.hosts]
    fleet.start()
    fleet.send(workload := Workload(180), count := int(fleet.slots * fleet.rng.uniform(0.2, 0.7)))
    fleet.wait(START_S)
    _require(
        not fleet.waiting[workload], f"long wait: {fleet.waiting[workload]} of {count} jobs wait beside idle slots"
    )
    taken = Counter(run.host for run in fleet.runs)
    parts = {host.slots: [taken[one] for one in fleet.hosts if one.slots == host.slots] for host in fleet.hosts}
    is_even = all(max(alike) - min(alike) <= 2 + SHARE_ERROR * max(alike) for alike in parts.values())
    _require(is_even, f"uneven placement: jobs by slots {parts}")
    return f"jobs by slots {parts}"


def broken_worker(fleet: Fleet) -> str:
    """The healthy workers do the work of one that fails everything."""
    rng = fleet.rng
    fleet.hosts.insert(rng.randint(0, 2), Host(rng.choice((1, 16, 100, 500)), is_broken=True))
    count = 200 + 8 * fleet.slots
    workload = Workload(12 * fleet.slots / count, key=rng.choice(("", KEY_PER_JOB)))
    fleet.start()
    fleet.send(workload, count)
    fleet.wait(4)
    since_s = fleet.now_s
    fleet.wait(4)
    _require(fleet.dead_letters <= count // 100, f"dead letters: {fleet.dead_letters} of {count}")
    busy = _check_busy(fleet, [workload], fleet.slots, since_s)
    is_done = fleet.wait(20, lambda: fleet.waiting[workload] <= fleet.dead_letters)
    _require(is_done, f"long wait: {fleet.waiting[workload]} of {count} jobs have not run")
    _require(fleet.dead_letters <= count // 100, f"dead letters: {fleet.dead_letters} of {count}")
    return f"{fleet.dead_letters} of {count} are dead letters; {busy}"


def vanishing_worker(fleet: Fleet) -> str:
    """A worker vanishes without closing its connections. Few jobs wait for it, and none pays an attempt."""
    rng, count = fleet.rng, 60
    workload = Workload(rng.choice((0.001, 0.05)), run_timeout_ms=2_000, max_attempts=rng.choice((1, 3)))
    fleet.start()
    fleet.workers[max(fleet.hosts, key=lambda host: host.slots)].loop.pause()
    for _ in range(count):
        fleet.send(workload, 1)
        fleet.wait(0.1)
    fleet.wait(12, lambda: not fleet.waiting[workload])
    paid = fleet.waiting[workload] + sum(run.attempt > 1 for run in fleet.runs)
    _require(not paid, f"lost attempts: {paid} of {count} jobs did not run in their first attempt")
    late = sum(run.started_s - run.sent_s > START_S for run in fleet.runs)
    _require(late <= count // 10, f"long wait: {late} of {count} jobs waited beside idle workers")
    return f"{late} of {count} jobs waited"


def slow_service(fleet: Fleet) -> str:
    """Handlers outlast their run timeouts. They stay within their limit or key, and still use it."""
    rng = fleet.rng
    scope, limit = rng.choice(("queue", "tenant", "handler", "key")), rng.randint(1, min(8, fleet.slots // 2))
    workload = Workload(rng.choice((1, 4)), run_timeout_ms=rng.choice((200, 1_000)), key_limit=limit)
    fleet.start()
    if scope == "key":
        workload = replace(workload, key="service")
    else:
        fleet.put_limit(scope, getattr(workload, scope), concurrency=limit)
    fleet.send(workload, 20 * limit)
    since_s = fleet.now_s
    fleet.wait(10)
    _check_limit(fleet.runs, limit)
    return _check_busy(fleet, [workload], limit, since_s)


def key_order(fleet: Fleet) -> str:
    """The jobs of a concurrency key run one at a time and oldest first, across handlers."""
    rng = fleet.rng
    fleet.start()
    fleet.send(Workload(5, key="account"), 1)
    for _ in range(20):
        fleet.send(Workload(rng.choice((0.001, 0.1)), handler=rng.choice(HANDLERS[:3]), key="account"), 1)
        fleet.wait(REFILL_S)
    _require(fleet.wait(15, lambda: not fleet.waiting.total()), "long wait: the key's jobs have not all run")
    _check_limit(fleet.runs, 1)
    order = [run.job for run in fleet.runs]
    _require(order == sorted(order), f"out of order: {order}")
    return f"{len(order)} jobs in order"


def outage(fleet: Fleet) -> str:
    """A service fails beside a backlog. After one streak it gets only probes, and under a breaker no job dies."""
    # The backlog grows with the slots, and large ones are slow to simulate.
    fleet.hosts = [Host(min(host.slots, 16)) for host in fleet.hosts]
    rng, count = fleet.rng, 200 + 12 * fleet.slots
    workload = Workload(rng.choice((1, 2)), key=rng.choice(("", KEY_PER_JOB)))
    scope = rng.choice(("", "", "", "queue", "tenant", "handler"))
    fleet.start()
    if scope:
        fleet.put_limit(scope, "*" if scope == "handler" else getattr(workload, scope), circuit_breaker=True)
    fleet.send(workload, count)
    fleet.wait(3 * workload.run_s)
    fleet.is_service_down = True
    fleet.wait(2 * workload.run_s)
    onset, fleet.refused = fleet.refused, 0
    # Each slot may still have a job from before the outage, whose success shortens the streak by four, and may have
    # leased two more jobs when the circuit opens.
    most = (BREAKER_STREAK if scope else PACE_STREAK) + 6 * fleet.slots + 2 * workload.run_s
    _require(onset <= most, f"flooded service: {onset} calls as the outage began, instead of at most {most}")
    fleet.wait(down_s := 30)
    fleet.is_service_down = False
    most = down_s + 1
    calls = f"{onset} calls, then {fleet.refused} of at most {most}, with {f'a {scope}' if scope else 'no'} breaker"
    _require(fleet.refused <= most, f"flooded service: {calls}")
    begun = len(fleet.runs)
    _require(fleet.wait(PROBE_S + START_S, lambda: len(fleet.runs) > begun), "long wait: no job ran after the outage")
    rest_s = PROBE_S + fleet.waiting[workload] / fleet.slots * (workload.run_s + REFILL_S)
    is_done = fleet.wait(rest_s, lambda: fleet.waiting[workload] <= fleet.dead_letters)
    _require(is_done, f"long wait: {fleet.waiting[workload]} of {count} jobs have not run")
    _require(not (scope and fleet.dead_letters), f"dead letters: {fleet.dead_letters} of {count} under a breaker")
    return f"{calls}; {fleet.dead_letters} of {count} are dead letters"


SCENARIOS = (
    shares,
    contended_limit,
    short_behind_long,
    burst,
    broken_worker,
    vanishing_worker,
    slow_service,
    key_order,
    outage,
)


def _sibling(workload: Workload, tier: str, number: int) -> Workload:
    """Returns a workload that differs in one tier. Only two priorities occur."""
    values = {"queue": QUEUES[number % 3], "priority": 5, "tenant": f"t{number}", "handler": HANDLERS[number]}
    return replace(workload, **{tier: values[tier]})


def _rivals(rng: random.Random, slots: int, tiers: Sequence[str]) -> list[Workload]:
    """Draws two to four workloads. Their run times differ as much as the simulation's speed allows."""
    found = [Workload(0)]
    for number in range(1, rng.randint(2, 4)):
        found.append(_sibling(rng.choice(found), rng.choice(tiers), number))
    found = [*dict.fromkeys(found)]
    rng.shuffle(found)
    long_s, ratio = rng.choice((1, 3, 6)), min(30, max(3, 100 / slots))
    times_s = [long_s, long_s / ratio, *(long_s / ratio ** rng.random() for _ in found[2:])]
    return [
        replace(workload, run_s=round(run_s, 3), key=rng.choice(("", "", KEY_PER_JOB)))
        for workload, run_s in zip(found, times_s, strict=True)
    ]


def _contend(fleet: Fleet, workloads: Sequence[Workload], slots: int, caps: Mapping[Workload, int]) -> str:
    """Keeps a backlog of each workload, and compares their slot times with their shares of `slots`."""
    tenants = sorted({workload.tenant for workload in workloads})
    weights = {tenant: fleet.rng.choice((1, 2, 5)) for tenant in tenants[1:]}
    for tenant, weight in weights.items():
        fleet.put_limit("tenant", tenant, weight=weight)
    long_s = max(workload.run_s for workload in workloads)
    # The first backlog takes all slots, and must give them up before the measurement. Few slots need more samples.
    since_s = fleet.now_s + 3 * long_s
    while fleet.now_s < since_s + max(4, 60 / slots) * long_s:
        for workload in workloads:
            if fleet.waiting[workload] < (enough := math.ceil(slots * (1 + 2 / workload.run_s))):
                fleet.send(workload, enough)
        fleet.wait(0.25)
    _check_limit(fleet.runs, slots)
    for workload, cap in caps.items():
        _check_limit([run for run in fleet.runs if run.workload == workload], cap)
    fair = fair_slots(slots, workloads, weights, caps)
    used = {workload: fleet.mean_slots(workload, since_s) for workload in workloads}
    table = "".join(f"\n  {used[one]:.2f} slots, fair {fair[one]:.2f}: {one}" for one in workloads)
    for one in workloads:
        error = SHARE_ERROR * fair[one] + FLEET_ERROR * slots
        is_fair = used[one] - error <= fair[one] <= used[one] * (1 + REFILL_S / one.run_s) + error
        _require(is_fair, f"unfair shares, with the weights {weights}:{table}")
    measured = ", ".join(f"{used[one]:.1f} of {fair[one]:.1f}" for one in workloads)
    return f"shares {measured}; {_check_busy(fleet, workloads, slots, since_s)}"


def _check_busy(fleet: Fleet, workloads: Sequence[Workload], slots: int, since_s: float) -> str:
    busy = sum(fleet.mean_slots(workload, since_s) for workload in workloads)
    refilling = REFILL_S * sum(run.started_s >= since_s for run in fleet.runs) / (fleet.now_s - since_s)
    measured = f"{busy:.1f} of {slots} slots were busy"
    _require(busy + refilling >= (1 - IDLE_FRACTION) * slots, f"idle slots: {measured} beside a backlog of {workloads}")
    return measured


def _check_limit(runs: Sequence[Run], limit: int) -> None:
    changes = sorted(change for run in runs for change in ((run.started_s, 1), (run.ended_s, -1)))
    most = max(accumulate(change for _, change in changes), default=0)
    _require(most <= limit, f"exceeded limit: {most} handlers ran at once, instead of {limit}")


def _require(holds: bool, violation: str) -> None:
    if not holds:
        raise Violation(violation)
