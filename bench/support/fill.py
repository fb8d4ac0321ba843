"""Preloads a store with jobs, without running a cluster.

The real state machine applies ordinary CreateJobs commands, at a few hundred thousand jobs per second. A node that
finds such a store and no Raft log adopts it as its state, as after a restore from a backup. A new cluster can start
this way if all its nodes get the same store.
"""

import os
import random
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.apply_hot_path import raise_level
from raftsched.inputs.settings import job_settings, profile_bytes
from raftsched.internal.v1 import command_pb2
from raftsched.node import identity
from raftsched.node.config import DEFAULT_CLUSTER_ID
from raftsched.node.identity import Identity
from raftsched.state.machine import Machine
from raftsched.state.results import Result
from raftsched.store.environment import Store
from raftsched.v1 import job_pb2

NODE = 1
QUEUE = "default"
BATCH = 10_000
# The number of jobs between commits, similar to a node under load.
COMMIT_EVERY = 200_000

# Each job that is not yet due is scheduled LATER_STEP_MS after the previous one, plus a random delay of up to
# LATER_SPREAD_MS. So adjacent rows of the due index were created at different times, as in real use, but one commit
# still touches only a bounded part of the index.
LATER_STEP_MS = 20
LATER_SPREAD_MS = 3_600_000


def profile(handler: str) -> bytes:
    """Returns the serialized profile (shared job settings) that the API builds for a one-off job with only
    a handler.
    """
    return profile_bytes(job_settings(job_pb2.Job(handler=handler), recurring=False))


@dataclass(frozen=True, slots=True)
class Due:
    """A set of `count` jobs that are due at `due_ms`.

    If `share` is 0, they are scattered over all added jobs. Otherwise they are clustered: they make up that fraction of
    some batches, and the other batches have none.
    """

    due_ms: int
    count: int
    share: float = 0.0


class Registry:
    """A store of registered jobs, filled through a state machine.

    `directory` corresponds to a node's "state" directory.
    """

    def __init__(self, directory: Path, *, seed: int = 1) -> None:
        self.directory = directory
        self._random = random.Random(seed)
        self.machine = Machine(Store(directory), node_id=NODE)
        self.now_ms = max(self.machine.now_ms, time.time_ns() // 1_000_000)
        self.jobs = self.machine.counters.jobs
        raise_level(self.machine)

    def apply(self, command: command_pb2.Command) -> Result:
        """Applies the command in a log entry of its own, and returns its result."""
        index = self.machine.applied_index + 1
        command.origin, command.request = NODE, index
        entry = command_pb2.Entry(now_ms=self.now_ms, commands=[command.SerializeToString()])
        effects = self.machine.apply_entry(index, max(1, self.machine.applied_term), entry.SerializeToString())
        return effects.results[0][1]

    def add(self, count: int, due: Sequence[Due] = (), *, later_ms: int, handler: str = "noop") -> list[int]:
        """Adds `count` jobs and commits. Returns the ids of the due jobs.

        Randomly chosen jobs get the times in `due`. All others are due at or after `later_ms`.
        """
        shared, due_ids, written = profile(handler), [], 0
        for size, due_here in _portions(count, due):
            create = command_pb2.CreateJobs(profiles=[shared])
            picked = self._random.sample(range(size), sum(due_here))
            times_ms = [one.due_ms for one, number in zip(due, due_here, strict=True) for _ in range(number)]
            due_ms = dict(zip(picked, times_ms, strict=True))
            for number in range(size):
                step_ms = LATER_STEP_MS * (self.jobs + number)
                at_ms = due_ms.get(number) or later_ms + step_ms + int(self._random.random() * LATER_SPREAD_MS)
                create.jobs.add(due_ms=at_ms)
            created = self.apply(command_pb2.Command(create_jobs=create))
            first = created.job_ids.start  # type: ignore[union-attr]
            due_ids += [first + number for number in sorted(due_ms)]
            self.jobs += size
            written += size
            if written >= COMMIT_EVERY:
                self.machine.commit()
                written = 0
        self.machine.commit()
        return due_ids

    def close(self) -> None:
        self.machine.commit()
        self.machine.close()


def _portions(count: int, due: Sequence[Due]) -> Iterator[tuple[int, list[int]]]:
    """Splits `count` jobs into batches.

    Yields each batch's size and its number of jobs from each set in `due`, spread as evenly as possible.
    """
    given, done = [0] * len(due), 0
    while done < count:
        size = min(BATCH, count - done)
        done += size
        due_here = []
        for number, one in enumerate(due):
            wanted = one.count * done // count - given[number]
            together = round(one.share * size)
            # For a clustered set, a batch gets either its full fraction of due jobs or none.
            here = wanted if not together else together if wanted >= together or done == count else 0
            here = min(here, one.count - given[number])
            given[number] += here
            due_here.append(here)
        yield size, due_here


def copy_store_to_nodes(store: Path, data_dirs: Mapping[int, Path]) -> None:
    """Copies a closed store into the empty data directories of nodes. `data_dirs` is keyed by node id."""
    for node, data_dir in data_dirs.items():
        (data_dir / "state").mkdir(parents=True)
        shutil.copyfile(store / "data.mdb", data_dir / "state" / "data.mdb")
        # Flush now, or the node's first commit would have to flush the whole copy.
        with (data_dir / "state" / "data.mdb").open("rb") as copy:
            os.fsync(copy.fileno())
        write_identity(data_dir, node)


def evict(path: Path) -> None:
    """Flushes a file, and drops it from the page cache. A file on a tmpfs stays in memory."""
    with path.open("rb", buffering=0) as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def flush_and_reload(copy: Path) -> None:
    """Flushes a copied file, and reads it into the page cache again, one page at a time.

    Copying can leave a file cached in units (folios) of many pages. A store's own reads and writes cache single
    pages, so a run should begin with those.
    """
    evict(copy)
    with copy.open("rb", buffering=0) as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)
        while file.read(1 << 22):
            pass


def write_identity(data_dir: Path, node: int) -> None:
    """Writes the identity file, without which a node refuses to start on an existing store."""
    identity.write(data_dir, Identity(DEFAULT_CLUSTER_ID, node))
