"""Measures how soon an expired execution goes beside many that stay, and how fast retention removes a backlog.

    python -m bench.expiry [--kept COUNT ...] [--backlog COUNT]

The leader's real retention loop drives one state machine. The clock is simulated: it advances by the loop's pauses and
by each command's CPU time. Replication and commits are not included. The program prints a header, and one JSON object
per case. The exit code is 1 if the single execution stays for over a minute, or a backlog goes at less than 10,000 a
second.

Output fields:
* seconds: the simulated time from the expiry until all expired executions are gone.
* commands, cpu_ms, longest_ms: the number of Reclaim commands, their total CPU time, and that of the slowest.
"""

import argparse
import json
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

from bench.support.machine import describe_run
from bench.support.single_machine import Bench, ack
from raftsched.dispatch.reclaim_loop import ReclaimLoop
from raftsched.internal.v1 import command_pb2
from raftsched.model.retention import DEFAULT_AGE_MS, RetentionSettings
from raftsched.state.results import Result
from raftsched.store.meta import meta_keys

AIM_S, AIM_PER_S = 60, 10_000
AGE_MS = 1_000
BATCH = 10_000


class Leader(Bench):
    """A state machine that is also the clock of its retention loop, and applies that loop's commands."""

    def monotonic(self) -> float:
        return self.now_ms / 1_000

    def wall_ms(self) -> int:
        return self.now_ms

    def submit(self, command: command_pb2.Command, ops: int, on_result: Callable[[Result], None], **_: Any) -> None:
        assert ops == command.reclaim.limit
        before_s = self.total_s
        result = self.do(command.reclaim)
        self.now_ms += round((self.total_s - before_s) * 1_000)
        on_result(result)

    def run(self, count: int, **settings: int) -> None:
        for first in range(0, count, BATCH):
            _, blocks = self.create_and_lease(min(BATCH, count - first), **settings)
            self.do(ack(blocks))
            self.machine.commit()

    def remove(self, case: str, count: int, expires_in_ms: int) -> float:
        """Runs the loop until `count` executions are gone. Prints the result, and returns the seconds."""
        loop = ReclaimLoop(machine=self.machine, submit=self.submit, clock=self, settings=RetentionSettings())
        self.start_measuring()
        expiry_ms = self.now_ms + expires_in_ms
        while self._removed() < count:
            if (wait_s := loop.poll(self.monotonic())) is not None:
                self.now_ms += max(1, round(wait_s * 1_000))
        seconds, spent = (self.now_ms - expiry_ms) / 1_000, self.spent()
        costs = {"commands": spent["commands"], "cpu_ms": round(self.total_s * 1_000, 1), "longest_ms": spent["ms"]}
        print(json.dumps({"case": case, "removed": count, "seconds": seconds, **costs}), flush=True)
        return seconds

    def _removed(self) -> int:
        view = self.machine.view()
        return int.from_bytes(view.get(view.tables.meta, meta_keys.META_REMOVED) or b"")


def beside(leader: Leader, count: int) -> bool:
    leader.run(count)
    leader.now_ms += 10 * AGE_MS
    leader.run(1, retention_age_ms=AGE_MS)
    return leader.remove(f"beside {count}", 1, AGE_MS) <= AIM_S


def default_age(leader: Leader, count: int) -> bool:
    leader.run(count)
    leader.now_ms += DEFAULT_AGE_MS
    return leader.remove("default age", count, 0) <= count / AIM_PER_S


def own_age(leader: Leader, count: int) -> bool:
    leader.run(count, retention_age_ms=AGE_MS)
    leader.now_ms += AGE_MS
    return leader.remove("own age", count, 0) <= count / AIM_PER_S


def keep_last(leader: Leader, count: int) -> bool:
    jobs, keep, session = count // 50, 10, leader.open_session()
    leader.create(jobs, every_ms=AGE_MS, retention_executions=keep)
    for _ in range(50 + keep):
        leader.fire(jobs)
        leader.do(ack(leader.lease_all(session, jobs)))
        leader.now_ms += AGE_MS
    return leader.remove("keep last", 50 * jobs, 0) <= count / AIM_PER_S


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kept", type=int, nargs="+", default=[20_000, 2_000_000])
    parser.add_argument("--backlog", type=int, default=200_000)
    options = parser.parse_args()
    cases = [(beside, count) for count in options.kept]
    cases += [(case, options.backlog) for case in (default_age, own_age, keep_last)]
    print(json.dumps(describe_run()), flush=True)
    is_met = True
    for case, count in cases:
        with tempfile.TemporaryDirectory() as directory:
            leader = Leader(Path(directory))
            is_met &= case(leader, count)
            leader.machine.close()
    return int(not is_met)


if __name__ == "__main__":
    sys.exit(main())
