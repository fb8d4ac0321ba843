"""The worker keeps an attempt's output and progress within their size and rate limits."""

from typing import Any

import pytest

from raftsched.client import Context, InvalidField, Progress
from raftsched.client.attempt.notes import Notes
from raftsched.client.messages.lease_block import LeaseBlock
from raftsched.client.types import progress
from raftsched.model import limits
from raftsched.v1 import worker_pb2


def context_of(**batch: Any) -> Context:
    leased = worker_pb2.LeaseBatch(execution_ids=[7], job_ids=[1], scheduled_for_ms=[0], kinds=[{}], **batch)
    # Pass the batch through `single`, as the worker does for a handler process.
    return Context(LeaseBlock(LeaseBlock(leased, received_ms=0).single(0), received_ms=0), 0, 0)


def test_the_size_limits_match_the_clusters() -> None:
    assert progress.MAX_VALUE_BYTES == limits.PROGRESS_MAX_BYTES
    assert progress.MAX_MESSAGE_LENGTH == limits.PROGRESS_MESSAGE_MAX_LENGTH


@pytest.mark.suite("long")
@pytest.mark.parametrize("line", ["plain", "日本語", "\udcff", "x" * 20_000], ids=["ascii", "wide", "broken", "long"])
def test_long_output_keeps_both_ends(line: str) -> None:
    gathered = Notes()
    for number in range(2_000):
        gathered.write(f"{line} {number}\n")
    note = gathered.take_final(with_output=True)
    assert note is not None
    kept = note.output_head + note.output
    assert len(kept.encode()) <= 64 * 1024
    assert kept.startswith(line[:100] if line.isprintable() else "")
    assert bool(note.omitted_bytes) == (len(line) > 100)
    assert note.output.endswith(" 1999\n")


def test_progress_is_taken_once_a_second_and_only_when_it_is_new() -> None:
    context, taken = context_of(), []
    for tenth in range(50):
        if tenth < 25:
            context.progress(tenth)
        if note := context.open_notes().take_interim(tenth / 10):
            taken.append((note.progress.sequence, note.progress.value))
    assert taken == [(1, b"0"), (2, b"10"), (3, b"20"), (4, b"24")]


@pytest.mark.parametrize(
    ("arguments", "field"),
    [
        ((object(),), "value"),
        ((float("nan"),), "value"),
        (("x" * 5_000,), "value"),
        ((1, -1), "total"),
        ((1, "text"), "total"),
        ((1, 2, 3), "message"),
    ],
)
def test_bad_progress_names_its_argument(arguments: tuple[Any, ...], field: str) -> None:
    with pytest.raises(InvalidField) as refusal:
        context_of().progress(*arguments)
    assert refusal.value.field == field


def test_the_next_attempt_reads_what_was_reported() -> None:
    first = context_of()
    assert first.last_progress is None
    first.progress({"cursor": 2**63}, 10, "é" * 600)
    expected = Progress(value={"cursor": 2**63}, total=10, message="é" * 500)
    assert context_of(progress={7: first.open_notes().progress}).last_progress == expected
