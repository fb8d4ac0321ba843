"""Profiles the leader, a follower and a worker during a bench.hot_bucket run, and prints CPU time per execution by
stage.

    python -m bench.profile --jobs 500000 [--nodes 3] [--workers 2] ...     (options as for bench.hot_bucket)

py-spy samples the processes, including native frames. The kernel supplies each thread's exact CPU time, and the samples
only apportion it. py-spy needs permission to inspect other processes: run as root, or set kernel.yama.ptrace_scope to
0. Sampling can slow a run down several times, so take rates from bench.hot_bucket. A run of five seconds is accurate to
a few percent.

A sample belongs to the stage of its innermost recognized frame. Threads that run no Python count as gRPC, and the
worker's figures assume that the workers split the executions evenly.

Each row of a table is a stage, such as fire or lease. Each column is a kind of work:
* Python: interpreter time, which better code can reduce.
* LMDB: depends on the rows and B-tree pages that an execution touches.
* page writes, flush: depend on the bytes written and the number of flushes. Both shrink as log entries get larger.
* protobuf: depends on the size of messages.
* gRPC: depends on the number of messages, and includes the kernel's work to send them.
* hashing: depends on the bytes written, all of which enter the state digest that nodes compare.
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from bench.compare.packages import CannotInstall, python_packages
from bench.hot_bucket import name_of, parse
from bench.support.drain import measure_drain
from bench.support.machine import describe_run
from bench.support.stages import Cpu, cost_us, flush_wait_us, parse_samples, table
from tests.cluster.harness import Cluster
from tests.waiting import until

PY_SPY = "py-spy==0.4.3"
# The rate is a prime number, so that sampling does not fall into step with periodic work.
SAMPLES_PER_S = 97


def thread_cpu(pid: int) -> dict[int, Cpu]:
    """Returns the total CPU time of each thread of the process, by thread id."""
    ticks_per_s = os.sysconf("SC_CLK_TCK")
    used = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        # The thread may have exited since the directory was listed.
        with suppress(FileNotFoundError, ProcessLookupError):
            # The thread name in parentheses may contain any character, so parse only the numbers after it.
            fields = (task / "stat").read_text().rpartition(")")[2].split()
            used[int(task.name)] = Cpu(int(fields[11]) / ticks_per_s, int(fields[12]) / ticks_per_s)
    return used


def roles(cluster: Cluster) -> dict[str, int]:
    """Returns the process ids to profile, by role: the leader, one follower if there is any, and one worker."""
    leader = cluster.leader()
    chosen = {"leader": cluster.nodes[leader].pid}
    followers = [process for number, process in cluster.nodes.items() if number != leader]
    chosen |= {"follower": followers[0].pid} if followers else {}
    return chosen | {"worker": next(iter(cluster.workers.values())).pid}


class Recorder:
    """Runs py-spy on a cluster's processes. Afterwards, `cpu` has the CPU time that they used, by role and thread."""

    def __init__(self, program: Path, directory: Path) -> None:
        self._program = program
        self._directory = directory
        self.cpu: dict[str, dict[int, Cpu]] = {}

    def samples(self, role: str) -> str:
        return (self._directory / f"{role}.raw").read_text()

    @contextmanager
    def during_drain(self, cluster: Cluster) -> Iterator[None]:
        pids = roles(cluster)
        before = {role: thread_cpu(pid) for role, pid in pids.items()}
        recording = [self._start(role, pid) for role, pid in pids.items()]
        try:
            yield
            self.cpu = {role: _between(before[role], thread_cpu(pid)) for role, pid in pids.items()}
        finally:
            for process in recording:
                process.send_signal(signal.SIGINT)
            for process in recording:
                process.wait(60)

    def _start(self, role: str, pid: int) -> subprocess.Popen[bytes]:
        log_path = self._directory / f"{role}.log"
        command = [str(self._program), "record", f"--pid={pid}", "--native", "--threads", "--format=raw"]
        command += [f"--rate={SAMPLES_PER_S}", f"--output={self._directory / f'{role}.raw'}"]
        with log_path.open("wb") as log:
            process = subprocess.Popen(command, stdout=log, stderr=subprocess.STDOUT, start_new_session=True)

        def samples() -> bool:
            assert process.poll() is None, f"py-spy cannot inspect the {role}: {log_path.read_text()}"
            return "Sampling" in log_path.read_text(errors="replace")

        until(samples, f"py-spy samples the {role}")
        return process


def _between(before: Mapping[int, Cpu], after: Mapping[int, Cpu]) -> dict[int, Cpu]:
    none = Cpu(0.0, 0.0)
    used = {
        thread: Cpu(cpu.user_s - before.get(thread, none).user_s, cpu.system_s - before.get(thread, none).system_s)
        for thread, cpu in after.items()
    }
    return {thread: cpu for thread, cpu in used.items() if cpu != none}


def main() -> int:
    arguments = parse(description=__doc__)
    if arguments.kill_leader or arguments.runs != 1:
        raise SystemExit("bench.profile supports neither --kill-leader nor --runs")
    try:
        program = python_packages("profile", [PY_SPY]) / "py-spy"
    except CannotInstall as error:
        raise SystemExit(f"py-spy could not be installed: {error}") from error
    with tempfile.TemporaryDirectory(prefix="raftsched-profile-", dir=arguments.data) as name:
        directory = Path(name)
        recorder = Recorder(program, directory)
        drain = measure_drain(arguments, directory, recorder.during_drain)
        costs, waits_us = {}, {}
        for role, threads in recorder.cpu.items():
            samples, executions = list(parse_samples(recorder.samples(role))), executions_of(role, arguments)
            costs[role] = cost_us(samples, threads, executions)
            waits_us[role] = round(flush_wait_us(samples, SAMPLES_PER_S, executions), 3)
    tables = "\n".join(
        f"### {role.capitalize()}\n\n{table(cost)}\nWaiting for flushes: {waits_us[role]:.2f} µs an execution.\n"
        for role, cost in costs.items()
    )
    document = {
        "benchmark": "profile",
        **describe_run(arguments.data),
        "us_per_execution": {role: rounded(cost) for role, cost in costs.items()},
        "flush_wait_us_per_execution": waits_us,
        "drain": drain.result,
    }
    arguments.out.mkdir(parents=True, exist_ok=True)
    files = arguments.out / name_of(arguments).replace("hot_bucket", "profile")
    files.with_suffix(".json").write_text(json.dumps(document, indent=2) + "\n")
    files.with_suffix(".md").write_text(tables)
    print(tables)
    return 0


def executions_of(role: str, arguments: Any) -> int:
    """Returns how many executions a process handled. Every node applies all of them, and workers split them evenly."""
    return arguments.jobs // arguments.workers if role == "worker" else int(arguments.jobs)


def rounded(cost: Mapping[str, Mapping[str, float]]) -> dict[str, dict[str, float]]:
    return {stage: {kind: round(value, 3) for kind, value in kinds.items()} for stage, kinds in cost.items()}


if __name__ == "__main__":
    sys.exit(main())
