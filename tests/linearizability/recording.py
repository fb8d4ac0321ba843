"""Records one history: starts a cluster, runs clients under faults, and reads everything at the end."""

from collections import Counter
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import grpc

from tests.cluster.harness import Cluster, Machine
from tests.linearizability.clients import Clients
from tests.linearizability.faults import inject_faults
from tests.linearizability.history import Call, Stopwatch, fresh_reads
from tests.linearizability.injector import KINDS, Injector
from tests.linearizability.suspension import MonotonicClock

# With a log this short, some returning nodes catch up from the log, and others from a snapshot.
LOG_KEEP_ENTRIES = 200
# The least number of confirmed calls a minute for a valid run. A normal run has several times as many.
LEAST_PER_MINUTE = {"create": 60, "cancel": 30, "read": 200, "fresh read": 100}


@dataclass(frozen=True, slots=True)
class Recording:
    seconds: float
    # The clients' calls under faults, and the reads after the last fault.
    calls: list[Call]
    final_reads: list[Call]
    faults: Counter[str]
    # Failures that are evident without Porcupine, such as a node that exited unexpectedly.
    failures: list[str]

    def confirmed(self) -> Counter[str]:
        counts = Counter[str](call.kind for call in self.calls if call.outcome != "unknown")
        counts["fresh read"] = len({position for position, _ in fresh_reads(self.calls)})
        return counts

    def gaps(self) -> list[str]:
        """Returns the gaps in the run's coverage: kinds of calls that were too rare, and faults that never happened."""
        confirmed = self.confirmed()
        least = {kind: max(1, round(rate * self.seconds / 60)) for kind, rate in LEAST_PER_MINUTE.items()}
        return [
            *(
                f"{confirmed[kind]} confirmed {kind}s, fewer than {n}"
                for kind, n in least.items()
                if confirmed[kind] < n
            ),
            *(f"no {kind}" for kind in KINDS if not self.faults[kind]),
        ]


def record(directory: Path, *, nodes: int, seed: int, seconds: float) -> Recording:
    """Records a history under faults. The nodes' data and logs, and faults.log, remain in `directory`."""
    clocks = {node: MonotonicClock(directory / "clocks" / str(node)) for node in range(1, nodes + 1)}
    machines = {node: Machine(environment=clock.environment) for node, clock in clocks.items()}
    cluster = Cluster(
        directory, nodes=nodes, log_keep_entries=LOG_KEEP_ENTRIES, breakable_links=True, machines=machines
    )
    with closing(cluster):
        cluster.start()
        stopwatch = Stopwatch()
        clients, injector = Clients(cluster, stopwatch, seed), Injector(cluster, clocks, stopwatch)
        final_reads, failures = [], []
        try:
            with clients.running():
                inject_faults(injector, stopwatch, seed, seconds)
            for node in cluster.nodes:
                final_reads += clients.read_everything(node)
            cluster.wait_equal_digests()
        except (AssertionError, grpc.RpcError) as error:
            # The history so far may show the cause.
            failures.append(f"the run broke off after {stopwatch.now_s():.1f} s: {error}")
        finally:
            (directory / "faults.log").write_text("".join(f"{line}\n" for line in injector.log))
    failures += [f"{description} ({count} times)" for description, count in clients.unexpected_errors.items()]
    lasted_s = max((call.return_ns for call in clients.calls), default=0) / 1e9
    return Recording(lasted_s, clients.calls, final_reads, injector.counts, failures)
