"""Sums the counts of a block by label."""

from collections.abc import Hashable, Iterable, Sequence
from typing import TypeVar

L = TypeVar("L", bound=Hashable)


def sums(labels: Sequence[L], counts: Iterable[int]) -> dict[L, int]:
    """The total of each label, in order of first appearance. Nearly free when all labels are equal."""
    if labels and labels[0] == labels[-1] and labels.count(labels[0]) == len(labels):
        return {labels[0]: sum(counts)}
    totals: dict[L, int] = {}
    for label, count in zip(labels, counts, strict=True):
        totals[label] = totals.get(label, 0) + count
    return totals


def add_count(counts: dict[L, int], label: L, by: int) -> None:
    """Changes one total, and keeps no zeros."""
    if count := counts.get(label, 0) + by:
        counts[label] = count
    else:
        counts.pop(label, None)
