"""The loads for a state machine alone. Each has one function that fills a store, and one that drains it."""

import random
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import closing
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from unittest.mock import patch

from bench import apply_hot_path
from bench.apply_hot_path import NODE, START_MS, Bench
from bench.instructions.machine import MAP_BYTES, WorkNotDone, add_machine_parts, check_succeeded
from bench.instructions.parts import Parts
from bench.midnight.load import HANDLERS, Load
from bench.midnight.state import drain
from bench.midnight.stores import create_jobs, register
from raftsched.client import JobSpec
from raftsched.dispatch.worker_messages import ack_commands
from raftsched.internal.v1.command_pb2 import Command, Entry
from raftsched.state.machine import Machine
from raftsched.state.results import Leased, LeasedMany, Rejected, Result, SessionOpened
from raftsched.store import keys
from raftsched.store.environment import Store
from raftsched.v1 import worker_pb2

COMMIT_EVERY = 16_000
LEASE_SIZE = 4_000
SERVICES, WORKERS_PER_SERVICE, SLOTS = 50, 10, 16
# A round serves every second worker, which makes LEASE_SIZE executions. So a handler takes two rounds.
ROUND_MS = 100


def open_counted(store: Path, parts: Parts) -> Bench:
    add_machine_parts(parts)
    with patch.object(apply_hot_path, "Store", partial(Store, map_size=MAP_BYTES)):
        return Bench(store, COMMIT_EVERY)


def _midnight(size: int) -> Load:
    return Load(due=size, registered=4 * size)


def fill_midnight(store: Path, size: int) -> None:
    bench = Bench(store, 500_000)
    with closing(bench.machine):
        register(bench, _midnight(size))


def run_midnight(store: Path, size: int, parts: Parts) -> None:
    bench = open_counted(store, parts)
    with closing(bench.machine):
        with parts.counting():
            drain(bench, _midnight(size), LEASE_SIZE)
        check_succeeded(bench.machine, size)


def _queues(service: int) -> list[str]:
    return [f"s{service}-q{number}" for number in range(3)]


def _backlog(size: int) -> Iterator[JobSpec]:
    rng, due_time = random.Random(1), datetime.fromtimestamp(START_MS / 1_000, UTC)
    for number in range(size):
        service, handler, tenant = number % SERVICES, rng.randrange(HANDLERS), f"t{int(1_000 ** rng.random())}"
        queue, payload = _queues(service)[handler % 3], {"customer": number}
        yield JobSpec(f"s{service}-h{handler}", run_at=due_time, queue=queue, tenant=tenant, payload=payload)


def _apply(machine: Machine, now_ms: int, commands: Sequence[Command]) -> list[Result]:
    """Applies the commands in one entry, as a node does with those of a round."""
    index = machine.applied_index + 1
    for number, command in enumerate(commands):
        command.origin, command.request = NODE, index << 16 | number
    entry = Entry(now_ms=now_ms, commands=[command.SerializeToString() for command in commands])
    results = [result for _, result in machine.apply_entry(index, 1, entry.SerializeToString()).results]
    for result in results:
        if isinstance(result, Rejected):
            raise WorkNotDone(f"a command was rejected: {result.error}")
    return results


def fill_services(store: Path, size: int) -> None:
    """Leaves all executions ready, and a session for each worker. A service's sessions have adjacent ids."""
    bench = Bench(store, 500_000)
    with closing(machine := bench.machine):
        create_jobs(bench, _backlog(size))
        while machine.next_due_ms(range(keys.SHARDS)) is not None:
            _apply(machine, START_MS, [Command(fire={"shards": range(keys.SHARDS), "limit": LEASE_SIZE})])
        for worker in range(SERVICES * WORKERS_PER_SERVICE):
            service = worker // WORKERS_PER_SERVICE
            opening = Command(open_session={"worker": f"w{worker}", "queues": _queues(service), "ttl_ms": 3_600_000})
            (opened,) = _apply(machine, START_MS, [opening])
            assert isinstance(opened, SessionOpened)
            handlers = [f"s{service}-h{number}" for number in range(HANDLERS)]
            commands = [Command(name_handlers={"session": opened.session, "handlers": handlers})]
            commands.append(Command(set_slots={"sessions": [{"session": opened.session, "slots": SLOTS}]}))
            _apply(machine, START_MS, commands)
        machine.commit()


def _leases(sessions: Sequence[int], round_number: int) -> Iterator[Command]:
    for service in range(SERVICES):
        own = sessions[service * WORKERS_PER_SERVICE : (service + 1) * WORKERS_PER_SERVICE]
        shares = [{"session": session, "limit": SLOTS} for session in own[round_number % 2 :: 2]]
        queues = deque(_queues(service))
        queues.rotate(round_number)
        yield Command(lease_many={"queues": queues, "shares": shares, "payload_bytes_limit": 1 << 20})


def _acks(leases: Sequence[Leased], now_ms: int) -> list[Command]:
    ack = worker_pb2.Ack()
    for leased in leases:
        completed = ack.leases.add(token=leased.token, execution_ids=leased.executions, results=leased.payloads)
        completed.started_ms.extend([now_ms - 2 * ROUND_MS] * len(leased.executions))
        completed.ended_ms.extend(now_ms - at for at in range(len(leased.executions)))
    return [command for command, _ in ack_commands(ack)] if leases else []


def run_services(store: Path, size: int, parts: Parts) -> None:
    with closing(machine := open_counted(store, parts).machine):
        sessions, now_ms, number = sorted(machine.sessions), START_MS, 0
        # The leases of the last two rounds.
        running: deque[list[Leased]] = deque([[], []])
        with parts.counting():
            while number == 0 or any(running):
                now_ms, number = now_ms + ROUND_MS, number + 1
                commands = _acks(running.popleft(), now_ms)
                commands += _leases(sessions, number) if any(machine.ready_by_queue.values()) else ()
                granted = [result for result in _apply(machine, now_ms, commands) if isinstance(result, LeasedMany)]
                running.append([leased for many in granted for leased in many.leases.values()])
                if number % (COMMIT_EVERY // LEASE_SIZE) == 0 or not any(running):
                    machine.commit()
        check_succeeded(machine, size)
