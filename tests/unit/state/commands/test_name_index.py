"""Tests the index of job names: with hashed names, with long names, and for the pages that it writes."""

from pathlib import Path

import psutil
import pytest

from raftsched.internal.v1 import command_pb2
from raftsched.model.errors import NameTaken
from raftsched.state.results import Rejected
from raftsched.store import keys
from raftsched.store.jobs import names as job_names
from tests.unit.state.support.machines import Node, create_command
from tests.unit.state.support.sealed import SealedNode


def current_job(node: Node, name: str) -> int | None:
    packed_job = job_names.current_job(node.machine.view(), "default", name)
    return keys.unpack_id(packed_job) if packed_job else None


def test_hashed_names_are_kept_taken_over_and_freed(tmp_path: Path) -> None:
    earlier = SealedNode(tmp_path, level=1)
    first, other = earlier.create(2, names=["a", "b"])
    with earlier.converted() as node:
        assert node.table("sorted_names") == []
        assert isinstance(node.want(Rejected, create_command(2, names=["c", "a"])).error, NameTaken)
        node.batch(command_pb2.CancelJob(job=first))
        (second,) = node.create(names=["a"])
        assert (current_job(node, "a"), current_job(node, "b")) == (second, other)
        assert len(node.table("names")) == len(node.table("sorted_names")) == 1
        node.batch(command_pb2.DeleteJob(job=second), command_pb2.DeleteJob(job=other))
        assert node.table("names") == node.table("sorted_names") == []


def test_long_names_that_differ_at_their_end_are_distinct(node: Node) -> None:
    names = ["😀" * length + end for length in (21, 22, 199) for end in ("", "a", "b")]
    jobs = node.create(len(names), names=names)
    assert [current_job(node, name) for name in names] == list(jobs)


@pytest.mark.suite("long")
def test_a_batch_of_numbered_names_writes_few_pages_of_a_large_index(node: Node) -> None:
    for batch in range(3):
        node.create(10_000, names=[f"invoice-{batch}{number:04}" for number in range(10_000)])
    node.machine.commit()
    before = psutil.Process().io_counters().write_chars
    node.create(1_000, names=[f"invoice-3{number:04}" for number in range(1_000)])
    node.machine.commit()
    assert (psutil.Process().io_counters().write_chars - before) < 80 * 4_096
