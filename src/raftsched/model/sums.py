"""Helpers for dictionaries of counts by label, which the scheduler and the metrics keep."""

from collections.abc import Hashable, Iterable, Sequence
from typing import TypeVar

L = TypeVar("L", bound=Hashable)


def sums(labels: Sequence[L], counts: Iterable[int]) -> dict[L, int]:
    """Returns the total count of each label, in order of first appearance. It has a fast path for equal labels."""
    if labels and labels[0] == labels[-1] and labels.count(labels[0]) == len(labels):
        return {labels[0]: sum(counts)}
    totals: dict[L, int] = {}
    for label, count in zip(labels, counts, strict=True):
        totals[label] = totals.get(label, 0) + count
    return totals


def add_count(counts: dict[L, int], label: L, by: int) -> None:
    """Adds `by` to a label's count, and removes the label when its count reaches zero."""
    if count := counts.get(label, 0) + by:
        counts[label] = count
    else:
        counts.pop(label, None)
