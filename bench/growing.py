"""Simulates the placement of namespaces on many clusters, and prints the tables of docs/growing.md.

    python -m bench.growing

Each cluster is modelled as a queue with a fixed service rate. No real node runs.
"""

import heapq
import random
from collections.abc import Callable, Iterable, Sequence
from math import ceil
from statistics import median

JOBS = 10_000_000_000
EXECUTIONS_PER_S = 1_000_000
NAMESPACES = 10_000
# The planned rate of one cluster for the mixed workload, if each node has a core to itself.
CLUSTER_PER_S = 24_000
CLUSTER_JOBS = 100_000_000
CLUSTERS = 128
# `split` divides a namespace into parts that each have at most this fraction of all jobs and of all executions.
LARGEST_SHARE = 0.002
# The fraction of all jobs that come due in the burst at midnight.
MIDNIGHT_SHARE = 0.1
SEEDS = range(5)

# The load of a namespace or cluster: its fraction of all jobs, and its fraction of all executions.
Load = tuple[float, float]
Placement = Callable[[Sequence[Load], random.Random], list[Load]]


def namespaces(rng: random.Random) -> list[Load]:
    """Returns random namespaces. Their sizes follow Zipf's law, and their runs per job vary by a factor of ten."""
    sizes = [1 / rank for rank in range(1, NAMESPACES + 1)]
    rates = [size * 10 ** rng.uniform(-0.5, 0.5) for size in sizes]
    all_sizes, all_rates = sum(sizes), sum(rates)
    return [(size / all_sizes, rate / all_rates) for size, rate in zip(sizes, rates, strict=True)]


def split(loads: Iterable[Load]) -> list[Load]:
    parts: list[Load] = []
    for jobs, rate in loads:
        count = ceil(max(jobs, rate) / LARGEST_SHARE)
        parts += [(jobs / count, rate / count)] * count
    return parts


def by_hash(loads: Sequence[Load], rng: random.Random) -> list[Load]:
    """Places each namespace on a random cluster, which models a hash of its name. Returns the clusters' loads."""
    clusters = [(0.0, 0.0)] * CLUSTERS
    for jobs, rate in loads:
        chosen = rng.randrange(CLUSTERS)
        clusters[chosen] = (clusters[chosen][0] + jobs, clusters[chosen][1] + rate)
    return clusters


def by_directory(loads: Sequence[Load], rng: random.Random) -> list[Load]:
    """Places the namespaces in random order, each on the cluster with the fewest jobs. Returns the clusters' loads."""
    clusters = [(0.0, 0.0)] * CLUSTERS
    for jobs, rate in rng.sample(loads, len(loads)):
        heapq.heapreplace(clusters, (clusters[0][0] + jobs, clusters[0][1] + rate))
    return clusters


def fleets(place: Placement, *, splits: bool) -> list[list[Load]]:
    """Runs the placement once for each random seed, and returns the clusters' loads of each run."""
    return [place(split(namespaces(rng)) if splits else namespaces(rng), rng) for rng in map(random.Random, SEEDS)]


def longest_wait_s(cluster: Load, jitter_s: int) -> float:
    """Returns the longest queueing delay when MIDNIGHT_SHARE of the cluster's jobs come due within `jitter_s`.

    The burst arrives at a constant rate on top of the usual work, so the backlog peaks at the end of the jitter window.
    """
    jobs, rate = cluster
    backlog = jobs * JOBS * MIDNIGHT_SHARE - (CLUSTER_PER_S - rate * EXECUTIONS_PER_S) * jitter_s
    return max(0.0, backlog / CLUSTER_PER_S)


def is_overloaded(cluster: Load) -> bool:
    return cluster[0] * JOBS > CLUSTER_JOBS or cluster[1] * EXECUTIONS_PER_S > CLUSTER_PER_S


def placement_table() -> str:
    lines = ["| Placement | Large namespaces | Most jobs | Most executions/s | Overloaded clusters |", "|---" * 5 + "|"]
    for splits in (False, True):
        for name, place in (("hash", by_hash), ("directory", by_directory)):
            runs = fleets(place, splits=splits)
            millions = median(max(jobs for jobs, _ in fleet) for fleet in runs) * JOBS / 1e6
            per_s = round(median(max(rate for _, rate in fleet) for fleet in runs) * EXECUTIONS_PER_S, -2)
            overloaded = median(sum(map(is_overloaded, fleet)) for fleet in runs)
            form = "split" if splits else "whole"
            lines.append(f"| {name} | {form} | {millions:,.0f} million | {per_s:,.0f} | {overloaded} |")
    return "\n".join(lines)


def midnight_table() -> str:
    lines = ["| Jitter | Longest wait, hash | Longest wait, directory |", "|---" * 3 + "|"]
    placed = [fleets(place, splits=True) for place in (by_hash, by_directory)]
    for minutes in (0, 1, 5, 10, 15):
        hashed_s, listed_s = (
            median(max(longest_wait_s(cluster, 60 * minutes) for cluster in fleet) for fleet in runs) for runs in placed
        )
        lines.append(f"| {minutes} min | {hashed_s:.0f} s | {listed_s:.0f} s |")
    return "\n".join(lines)


if __name__ == "__main__":
    print(placement_table(), midnight_table(), sep="\n\n")
