"""Divides the CPU time of a node that node.py has started between groups of threads."""

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

_GRPC_NAMES = ("grpc", "event_engine", "lifeguard", "timer_manager", "default-executo", "resolver-execut")

# The CPU time in seconds, by group and thread id.
ThreadTimes = Mapping[tuple[str, int], float]


def read_threads(pid: int) -> ThreadTimes:
    """Reads the threads of the groups event_loop, core and grpc. Returns none unless the process is a node."""
    times = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        # The thread may just have ended.
        with suppress(FileNotFoundError, ProcessLookupError):
            name, _, counters = (task / "stat").read_text().partition("(")[2].rpartition(")")
            thread, cpu_s = int(task.name), sum(map(int, counters.split()[11:13])) / os.sysconf("SC_CLK_TCK")
            if thread == pid:
                times["event_loop", thread] = cpu_s
            elif name == "raftsched-core":
                times["core", thread] = cpu_s
            elif name.startswith(_GRPC_NAMES):
                times["grpc", thread] = cpu_s
    return times if any(group == "core" for group, _ in times) else {}


def cores_by_group(before: ThreadTimes, after: ThreadTimes, process_cpu_s: float, took_s: float) -> dict[str, float]:
    """The group "others" gets the rest of the process's CPU time, including that of threads which have ended."""
    used_s = dict.fromkeys(("event_loop", "core", "grpc"), 0.0)
    for (group, thread), cpu_s in after.items():
        used_s[group] += cpu_s - before.get((group, thread), 0)
    used_s["others"] = max(0.0, process_cpu_s - sum(used_s.values()))
    return {group: round(cpu_s / took_s, 3) for group, cpu_s in used_s.items()}
