"""The array code of fair shares agrees with a model that handles one execution at a time."""

import random
from collections import Counter, defaultdict

import numpy as np
import pytest

from raftsched.state.scheduler.shares import ledgers, rule
from raftsched.state.scheduler.shares.by_account import ByAccount
from raftsched.state.scheduler.shares.hash_table import HashTable
from raftsched.state.scheduler.shares.rule import WHOLE, Members
from raftsched.store import arrays
from raftsched.store.arrays import Ints


def one_at_a_time(members: Members, wanted: Ints, slots_per_lease: int) -> list[int]:
    shares = rule._shares(members, arrays.run_starts(members.parent), wanted, slots_per_lease) / WHOLE
    counts = [0] * len(shares)

    def claim(at: int) -> tuple[int, int]:
        held, share = members.held[at] + counts[at], shares[at]
        prefetches = slots_per_lease < WHOLE and not members.may_be_long[at] and members.running[at] < share
        held = min(held, int(share)) if prefetches else held
        stage = held // members.weight[at] + int(held + 1 > share) + int(held >= share and not prefetches)
        return stage, members.used[at] + counts[at] * members.step[at]

    for parent in np.arange(len(wanted)).repeat(wanted):
        if waiting := np.flatnonzero((members.parent == parent) & (members.supply > counts)).tolist():
            counts[min(waiting, key=claim)] += 1
    return counts


@pytest.mark.parametrize("slots_per_lease", [WHOLE, WHOLE // 3])
@pytest.mark.parametrize("longest_time", [1, 1_000, 1 << 60])
def test_a_division_gives_each_execution_to_the_best_claim(
    slots_per_lease: int, longest_time: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    rng = random.Random(longest_time)

    def drawn(count: int, *choices: int) -> Ints:
        return arrays.ints(rng.choices(choices, k=count))

    for _ in range(40):
        size = len(parent := arrays.id_range(0, 4).repeat(drawn(4, 1, 2, 12)))
        members = Members(
            parent,
            weight=drawn(size, 1, rng.choice([1, 9])),
            most_share=drawn(size, 1 << 62),
            supply=drawn(size, 0, 1, 3, 100),
            held=(held := drawn(size, 0, 1, 20)),
            running=held * drawn(size, 0, 1),
            used=drawn(size, 0, longest_time // 2, longest_time),
            step=drawn(size, 1, 300),
            may_be_long=drawn(size, 0, 1) > 0,
        )
        wanted = drawn(4, 0, 1, 5, 60)
        expected = one_at_a_time(members, wanted, slots_per_lease)
        for few_bids in (0, 10_000):
            monkeypatch.setattr(rule, "_FEW_BIDS", few_bids)
            assert rule.divide(members, arrays.run_starts(members.parent), wanted, slots_per_lease).tolist() == expected


@pytest.mark.parametrize("count", [1, 2, 500])
def test_an_execution_counts_once_in_each_account_of_its_path(count: int) -> None:
    rng = random.Random(count)
    pools, *ids = (arrays.ints(rng.choices(range(1, 4), k=count)) for _ in range(5))
    paths = ledgers.paths(ledgers.ledgers_of(ledgers.Resource.WORKER_POOL, pools), *ids)
    values, by_key = arrays.ints(rng.choices(range(100), k=count)), defaultdict(list)
    for key, value in np.broadcast(paths, values):
        by_key[key].append(value)
    grouped = ByAccount(paths)
    found = zip(grouped.keys, grouped.sums(values), grouped.maxima(values), strict=True)
    assert [*found] == [(key, sum(own), max(own)) for key, own in sorted(by_key.items())]
    positions, examples = grouped.lanes()
    assert [*grouped.keys[positions]] == [*paths[ledgers.LANE, examples]] == sorted({*paths[ledgers.LANE]})


def test_a_hash_table_keeps_its_rows_in_order_of_insertion_although_keys_collide() -> None:
    rng, table, model = random.Random(1), HashTable(1), Counter[int]()
    universe = [high << 32 | low for high in (-1, 0, 1) for low in range(100)]
    for _ in range(300):
        model.update(keys := rng.sample(universe, rng.randrange(20)))
        positions = table.include(arrays.ints(keys))
        table.rows[positions] += 1
        count = min(len(model), rng.choice([0, 1, 20]))
        if gone := rng.choice([rng.sample([*model], count), [*model][len(model) - count :]]):
            table.remove(table.find(arrays.ints(gone)))
        for key in gone:
            del model[key]
        assert table.keys[1:].tolist() == [*model]
        assert table.get(arrays.ints(universe))[:, 0].tolist() == [model[key] for key in universe]


def test_no_two_resources_share_an_account() -> None:
    """The keys of a ledger's handlers and of its reservation lie next to the ledger's own."""
    ids = np.arange(20, dtype=np.int64)
    roots = np.concatenate([ledgers.ledgers_of(resource, ids) for resource in ledgers.Resource])
    lanes = ledgers.lane_ids(ids, np.ones_like(ids), np.zeros_like(ids))
    keys = [*roots, *(roots - 1), *ledgers.handler_keys(roots[:, np.newaxis], lanes).ravel()]
    assert len(set(keys)) == len(keys)
