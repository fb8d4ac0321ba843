"""Fills a node's store with jobs without a cluster: the same CreateJobs commands, applied by the real state machine,
at some hundred thousand jobs a second. A node that finds such a store and no log takes it for its state, as it does
with a restored backup; so do the nodes of a new cluster that are all given the same.
"""

import os
import random
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from raftsched.api.jobs.settings import job_settings, profile_bytes
from raftsched.api.workflows.convert import create_workflow_command
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.node import identity
from raftsched.node.config import DEFAULT_CLUSTER_ID
from raftsched.node.identity import Identity
from raftsched.state.context import ApplyContext
from raftsched.state.machine import Machine
from raftsched.state.results import Result
from raftsched.state.rules.due_index import due as due_index
from raftsched.store import id_columns, keys, rows
from raftsched.store.environment import Store
from raftsched.v1 import job_pb2, workflow_pb2

NODE = 1
QUEUE = "default"
BATCH = 10_000
# As a node under load commits.
COMMIT_EVERY = 200_000

# Jobs that are not due are due one after the other from then on, each up to so much later by chance: neighbours in the
# due index were created at different times, and a commit still touches a bounded part of the index.
LATER_STEP_MS = 20
LATER_SPREAD_MS = 3_600_000

# The nodes of a workflow, each with those it depends on.
WORKFLOW = {"fetch": [], "resize": ["fetch"], "scan": ["fetch"], "publish": ["resize", "scan"], "notify": ["publish"]}


def workflow_command(due_ms: int, now_ms: int) -> command_pb2.Command:
    """Creates a new workflow each time that it is applied."""
    nodes = [
        workflow_pb2.WorkflowNode(name=name, job={"handler": "noop"}, depends_on=upstreams)
        for name, upstreams in WORKFLOW.items()
    ]
    nodes[0].job.run_at.FromMilliseconds(due_ms)
    command = create_workflow_command(nodes, "unused", now_ms)
    command.create_jobs.key = ""
    return command


def profile(handler: str) -> bytes:
    """What all jobs share, as the API makes it of a one-off that says nothing but its handler."""
    return profile_bytes(job_settings(job_pb2.Job(handler=handler), recurring=False))


@dataclass(frozen=True, slots=True)
class Due:
    """`count` jobs that are due at one time: this share of some stretches of the registry, or 0: scattered over all."""

    due_ms: int
    count: int
    share: float = 0.0


class Registry:
    """One store that grows. `directory` becomes the store's directory: a node's data directory / "state"."""

    def __init__(self, directory: Path, *, seed: int = 1, level: int = levels.HIGHEST) -> None:
        self.directory = directory
        self._random = random.Random(seed)
        self.machine = Machine(Store(directory), node_id=NODE)
        self.now_ms = max(self.machine.now_ms, time.time_ns() // 1_000_000)
        self.jobs = self.machine.counters.jobs
        # Before the first job, a level has nothing to migrate.
        for higher in range(self.machine.level + 1, level + 1):
            self.apply(command_pb2.Command(set_level={"level": higher, "release": levels.RELEASE_OF_LEVEL[higher]}))

    def apply(self, command: command_pb2.Command) -> Result:
        """One entry with this command; returns its result."""
        index = self.machine.applied_index + 1
        command.origin, command.request = NODE, index
        entry = command_pb2.Entry(now_ms=self.now_ms, commands=[command.SerializeToString()])
        effects = self.machine.apply_entry(index, max(1, self.machine.applied_term), entry.SerializeToString())
        return effects.results[0][1]

    def add(self, count: int, due: Sequence[Due] = (), *, later_ms: int, handler: str = "noop") -> list[int]:
        """Adds jobs, some of them, picked at random, due as `due` says and the others from `later_ms` on; returns the
        ids of those that are due, and commits."""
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

    def add_workflows(self, count: int, due_ms: int) -> list[int]:
        """Adds workflows whose first nodes are due at one time; returns the ids of all nodes, and commits."""
        command, first = workflow_command(due_ms, self.now_ms), self.jobs + 1
        for _ in range(count):
            self.apply(command)
        self.machine.commit()
        self.jobs = self.machine.counters.jobs
        return list(range(first, self.jobs + 1))

    def close(self) -> None:
        self.machine.commit()
        self.machine.close()


def _portions(count: int, due: Sequence[Due]) -> Iterator[tuple[int, list[int]]]:
    """(jobs, of each kind those that are due) of each batch; over the batches they are spread as evenly as can be."""
    given, done = [0] * len(due), 0
    while done < count:
        size = min(BATCH, count - done)
        done += size
        due_here = []
        for number, one in enumerate(due):
            wanted = one.count * done // count - given[number]
            together = round(one.share * size)
            # A batch has its share, or none.
            here = wanted if not together else together if wanted >= together or done == count else 0
            here = min(here, one.count - given[number])
            given[number] += here
            due_here.append(here)
        yield size, due_here


def move_due(directory: Path, job_ids: Sequence[int], due_ms: int) -> None:
    """Gives a closed store's earliest jobs another time. It edits their rows: commands would take ten times as long."""
    with closing(Store(directory)) as store:
        context = ApplyContext(store, NODE)
        context.now_ms = keys.MAX_MS - 1
        taken, _ = due_index.take(context, range(keys.SHARDS), len(job_ids))
        job_keys = sorted(taken.jobs)
        assert b"".join(job_keys) == id_columns.pack_ids(job_ids), "these are not the earliest jobs"
        due_index.put_jobs(context, job_ids, [due_ms] * len(job_ids), rows.DUE_FIRST)
        for at in range(0, len(job_keys), BATCH):
            some = job_keys[at : at + BATCH]
            job_rows = context.writer.get_all(store.tables.jobs, some)
            context.writer.put_many(
                store.tables.jobs, some, [rows.changed_job(job_row, scheduled_for_ms=due_ms) for job_row in job_rows]
            )
            store.commit()


def copy_store_to_nodes(store: Path, data_dirs: Mapping[int, Path]) -> None:
    """Copies a closed store to nodes that have no data yet, by their numbers."""
    for node, data_dir in data_dirs.items():
        (data_dir / "state").mkdir(parents=True)
        shutil.copyfile(store / "data.mdb", data_dir / "state" / "data.mdb")
        # Otherwise the node's first commit would have to flush the whole copy.
        with (data_dir / "state" / "data.mdb").open("rb") as copy:
            os.fsync(copy.fileno())
        write_identity(data_dir, node)


def write_identity(data_dir: Path, node: int) -> None:
    """Makes a directory with a state that node's: none starts on one that does not say whose it is."""
    identity.write(data_dir, Identity(DEFAULT_CLUSTER_ID, node))
