"""A follower freezes and resumes, and then the leader freezes. The SDK's workers must keep their long jobs."""

import asyncio
import random
from collections import Counter
from contextlib import closing
from pathlib import Path

from raftsched import Context
from raftsched.internal.v1 import command_pb2
from tests.sim.actors.sdk_worker import sdk_workers
from tests.sim.simulation import Settings, Simulation, quiet_logs
from tests.sim.world.timeline import SECOND_US, Violation
from tests.unit.state.support.machines import QUEUE, create_command

WORKERS = 9


def run_freezes(seed: int, directory: Path) -> None:
    """Raises Violation if a job is stopped or starts again."""
    rng = random.Random(f"freezes {seed}")
    # A crowded machine has slow rounds.
    round_us = rng.choice(((30, 250), (1_000, 30_000), (10_000, 150_000)))
    settings = Settings(
        workers=0, clients=0, session_ttl_ms=10_000, log_keep_entries=rng.choice((None, None, 16)), round_us=round_us
    )
    events: Counter[str] = Counter()

    async def long_job(_context: Context) -> None:
        events["starts"] += 1
        try:
            await asyncio.Future()
        finally:
            events["stops"] += 1

    def wait(seconds: float) -> None:
        simulation.timeline.run_until(simulation.timeline.now_us + int(seconds * SECOND_US))

    with quiet_logs(), closing(Simulation(seed, directory, settings)) as simulation, sdk_workers(simulation) as start:
        for node in simulation.nodes:
            node.start()
        simulation.until(20 * SECOND_US, simulation.is_healthy, "all nodes ready under one leader")
        for _ in range(WORKERS):
            start(1, [QUEUE], {"h": long_job})
            wait(rng.random())
        create = command_pb2.Command(create_jobs=create_command(WORKERS, key="long"))
        simulation.nodes[0].live.submit_nowait(create, WORKERS, lambda _result: None)
        simulation.until(10 * SECOND_US, lambda: events["starts"] == WORKERS, "all jobs run")
        follower = rng.choice([node for node in simulation.nodes if not node.leads])
        follower.pause()
        wait(rng.uniform(10, 30))
        # The follower may still be applying what it has missed when the leader freezes.
        follower.cpu.slowdown = rng.choice((1, 100, 200))
        follower.resume()
        wait(rng.choice((4, rng.uniform(0, 8))))
        leader = simulation.leader()
        assert leader is not None
        leader.pause()
        if follower.cpu.slowdown == 1:
            # A slow disk delays the election instead.
            follower.log_work.pause()
            wait(rng.uniform(2, 5))
            follower.log_work.resume()
        wait(rng.uniform(5, 12))
        leader.resume()
        wait(5)
        if events != {"starts": WORKERS}:
            raise Violation(f"seed {seed}: {WORKERS} long jobs had {dict(events)}\n{simulation.timeline.shown()}")
