"""Turns py-spy's stack samples into the tables of bench.profile.

Each sample is classified by stage (the part of raftsched that was running, such as fire or lease) and by kind of work
(Python, LMDB, protobuf and so on).
"""

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

# The innermost frame that matches one of these patterns determines the stage. Code that matches none, such as
# store/writer.py and native code, counts towards the stage of its caller.
_STAGES: Sequence[tuple[str, str]] = (
    (r"take_digest \(raftsched/store/writer\.py", "digest"),
    (r"\(raftsched/state/rules/dependencies/upstreams\.py", "upstreams of a lease"),
    (r"\(raftsched/state/(rules/dependencies/|memory/dependency_queue\.py)", "starting downstreams"),
    (r"\(raftsched/state/commands/dedup\.py", "dedup keys"),
    (r"\(raftsched/state/(commands/fire\.py|rules/(firing|occurrences)/)", "fire"),
    (r"\(raftsched/state/commands/lease\.py", "lease"),
    (r"\(raftsched/state/commands/(acknowledge|fail|retention)\.py", "ack"),
    (r"\(raftsched/state/(commands/create\w*\.py|rules/creation/)", "create"),
    (r"commit \(raftsched/(state/machine|store/environment)\.py", "state commit"),
    (r"\(raftsched/state/", "apply, other"),
    (r"\(raftsched/raft/log", "log"),
    (r"\(raftsched/raft/(tcp_peers|peer_\w+)\.py", "peer connections"),
    (r"\(raftsched/raft/", "Raft"),
    (r"\(raftsched/dispatch/worker_\w+\.py", "worker streams"),
    (r"\(raftsched/dispatch/", "background loops"),
    (r"\(raftsched/(api|node)/", "core thread and API"),
    (r"\(raftsched/client/", "SDK"),
    (r"\(bench/", "handler"),
    (r"\(grpc/", "gRPC"),
    (r"\((asyncio/|selectors\.py)", "event loop"),
)
OTHER = "other"
NATIVE_THREADS = "gRPC's own threads"

# The native frames below the innermost Python frame determine the kind. The innermost match wins.
_KINDS: Sequence[tuple[str, str]] = (
    (r"^(fdatasync|fsync|msync) ", "flush"),
    (r"^pwrite\w* |mdb_page_flush|mdb_env_write_meta", "page writes"),
    (r"\((mdb\.c|midl\.c|cpython\.c:)|\(lmdb/|mdb_", "LMDB"),
    (r"upb|_message\.", "protobuf"),
    (r"cygrpc|^(sendmsg|recvmsg|sendto|recv) ", "gRPC"),
    (r"blake2|hashlib", "hashing"),
)
PYTHON = "Python"
KINDS = (PYTHON, "LMDB", "page writes", "flush", "protobuf", "gRPC", "hashing")

# Frames of a thread that is waiting for the network, another thread or the GIL.
_WAITING = re.compile(
    r"^(epoll_wait|poll|select|pthread_cond_\w*wait|sem_\w*wait|PyThread_acquire_lock\w*|\w*nanosleep) "
)
# Innermost frames of a thread that is in the kernel.
_IN_KERNEL = re.compile(r"^(fdatasync|fsync|msync|p?writev?\w*|p?readv?\w*|sendmsg|recvmsg|sendto|recv) ")
_PYTHON_FRAME = re.compile(r"\.py:\d+\)$|\(<")
_THREAD = re.compile(r"^thread \((\d+)\)")


@dataclass(frozen=True, slots=True)
class Sample:
    """A stack, outermost frame first, and the number of times that it was sampled."""

    thread: int
    frames: tuple[str, ...]
    count: int


def parse_samples(text: str) -> Iterator[Sample]:
    """Parses py-spy's raw format, whose lines read "thread (ID): name;frame;frame… COUNT"."""
    for line in text.splitlines():
        stack, _, count = line.rpartition(" ")
        thread, *frames = stack.split(";")
        found = _THREAD.match(thread)
        if found and frames:
            yield Sample(int(found[1]), tuple(frames), int(count))


def native_frames(frames: Sequence[str]) -> list[str]:
    """Returns the native frames below the innermost Python frame, innermost first."""
    native = []
    for frame in reversed(frames):
        if _PYTHON_FRAME.search(frame):
            break
        native.append(frame)
    return native


def is_waiting(frames: Sequence[str]) -> bool:
    """Whether the thread was blocked on anything but the disk. Disk waits count as the kind "flush" instead."""
    return any(_WAITING.match(frame) for frame in native_frames(frames)[:6])


def stage_of(frames: Sequence[str]) -> str:
    for frame in reversed(frames):
        for pattern, stage in _STAGES:
            if re.search(pattern, frame):
                return stage
    return OTHER


def kind_of(frames: Sequence[str]) -> str:
    for frame in native_frames(frames):
        for pattern, kind in _KINDS:
            if re.search(pattern, frame):
                return kind
    return PYTHON


@dataclass(frozen=True, slots=True)
class Cpu:
    """A thread's user and system CPU time."""

    user_s: float
    system_s: float


def cost_us(samples: Sequence[Sample], threads: Mapping[int, Cpu], executions: int) -> dict[str, dict[str, float]]:
    """Returns the microseconds per execution, by stage and kind.

    Each thread's exact CPU time is divided among its samples. System time goes to the samples in system calls, so a
    thread that waits for the disk is charged the CPU time that it used, and not the time that it waited. Threads
    without samples are attributed to gRPC, since its threads run no Python.
    """
    by_thread: dict[int, list[Counter[tuple[str, str]]]] = {}
    for sample in samples:
        if not is_waiting(sample.frames):
            counts = by_thread.setdefault(sample.thread, [Counter(), Counter()])
            in_kernel = bool(_IN_KERNEL.match(sample.frames[-1]))
            counts[in_kernel][stage_of(sample.frames), kind_of(sample.frames)] += sample.count
    costs: dict[str, dict[str, float]] = {}
    for thread, cpu in threads.items():
        user, system = by_thread.get(thread) or [Counter({(NATIVE_THREADS, "gRPC"): 1}), Counter()]
        for cpu_s, counts in ((cpu.user_s, user or system), (cpu.system_s, system or user)):
            for (stage, kind), count in counts.items():
                kinds = costs.setdefault(stage, {})
                kinds[kind] = kinds.get(kind, 0.0) + cpu_s * 1e6 / executions * count / counts.total()
    return costs


def flush_wait_us(samples: Sequence[Sample], samples_per_s: float, executions: int) -> float:
    """Returns the wall-clock time per execution that threads spent waiting for disk flushes."""
    count = sum(sample.count for sample in samples if kind_of(sample.frames) == "flush")
    return count / samples_per_s * 1e6 / executions


def table(costs: Mapping[str, Mapping[str, float]]) -> str:
    """Returns a Markdown table with a row per stage, most expensive first, a column per kind, and a row of totals."""
    columns = [kind for kind in KINDS if any(kind in kinds for kinds in costs.values())]
    lines = [_row(["stage", "µs an execution", *columns]), _row(["---"] * (len(columns) + 2))]
    stages = sorted(costs, key=lambda stage: -sum(costs[stage].values()))
    for stage in stages:
        lines.append(_row([stage, *_cells([sum(costs[stage].values()), *(costs[stage].get(c, 0.0) for c in columns)])]))
    sums = [sum(kinds.get(column, 0.0) for kinds in costs.values()) for column in columns]
    lines.append(_row(["all", *_cells([sum(sums), *sums])]))
    return "\n".join(lines) + "\n"


def _cells(values: Sequence[float]) -> list[str]:
    return [f"{value:.2f}" if value >= 0.005 else "" for value in values]


def _row(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |"
