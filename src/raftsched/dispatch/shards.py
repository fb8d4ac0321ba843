"""Assigns the shards of the due index to nodes, in proportion to their workers' credit.

A worker's *credit* is the number of executions that it asks for. The owner of a shard fires its due jobs, and its
workers get the first chance to lease them. The leader (leader_duties.py) recomputes the assignment regularly, and moves
as few shards as possible.
"""

from collections.abc import Mapping, Sequence


def assign_shards(owners: Sequence[int], credits_by_node: Mapping[int, int]) -> tuple[int, ...]:
    """Returns the new owner of each shard.

    `owners` has the current owners, with 0 for none. `credits_by_node` has the workers' credit at every live node. A
    node without workers gets no shard while another node has workers; if none has, all live nodes get equal parts.
    Without a live node, the owners stay. A shard moves only if its owner is dead or has more than its quota.
    """
    if not credits_by_node:
        return tuple(owners)
    quota = _quotas(len(owners), credits_by_node)
    result = list(owners)
    unowned: list[int] = []
    left = dict(quota)
    for shard, owner in enumerate(owners):
        if left.get(owner, 0) > 0:
            left[owner] -= 1
        else:
            unowned.append(shard)
    takers = [node for node in sorted(left) for _ in range(left[node])]
    for shard, node in zip(unowned, takers, strict=True):
        result[shard] = node
    return tuple(result)


def worth_moving(owners: Sequence[int], wanted: Sequence[int], live_nodes: Mapping[int, int]) -> bool:
    """Whether the assignment `wanted` differs enough from `owners` to be proposed.

    It does if an owner is dead or is to lose all its shards, or if at least an eighth of all shards would move. Credits
    change constantly, and following every change would cost more than the better balance gains.
    """
    # An owner that is to lose all its shards is dead, draining or without workers, so its shards must move at once.
    if set(owners) - set(wanted) or any(owner not in live_nodes for owner in owners):
        return True
    moved = sum(1 for old, new in zip(owners, wanted, strict=True) if old != new)
    return moved * 8 >= len(owners)


def _quotas(shards: int, credits_by_node: Mapping[int, int]) -> dict[int, int]:
    """Returns the number of shards for each node, by the largest remainder method. Ties go to the lower node id."""
    total = sum(credits_by_node.values())
    weights = dict(credits_by_node) if total else dict.fromkeys(credits_by_node, 1)
    total = total or len(weights)
    quota = {node: shards * weight // total for node, weight in weights.items()}
    by_remainder = sorted(weights, key=lambda node: (-(shards * weights[node] % total), node))
    for node in by_remainder[: shards - sum(quota.values())]:
        quota[node] += 1
    return quota
