"""The caches by id never return a stale value, and keep their values while they grow."""

import random

import numpy as np
import pytest

from raftsched.store import arrays, id_cache
from raftsched.store.id_cache import IdCache, ObjectCache

RECORD = np.dtype([("value", ">i8")])
IDS = arrays.id_range(0, 100)


def content(cache: IdCache) -> dict[int, int]:
    records, is_cached = cache.get(IDS)
    return dict(zip(IDS[is_cached].tolist(), records["value"][is_cached].tolist(), strict=True))


@pytest.mark.parametrize("seed", range(10))
def test_a_cache_follows_a_dict_while_it_grows_in_steps(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    monkeypatch.setattr(id_cache, "TOUCHED_AT_ONCE", 2)
    rng, cache, model = random.Random(seed), IdCache(RECORD, 2), dict[int, int]()
    for size in (4, 16, 32, 128):
        for value in range(size // 2):
            assert cache.size < size
            new, gone = rng.sample(IDS.tolist(), 2)
            cache.put(arrays.ints([new]), np.array([(value,)], RECORD))
            cache.forget(arrays.ints([gone]))
            model = {one: old for one, old in model.items() if (one - new) % cache.size and one != gone} | {new: value}
            cache.resize(size)
            assert content(cache) == model
        assert cache.size == size


@pytest.mark.parametrize("most_slots", [1, 8, 128])
def test_an_object_cache_returns_the_current_objects_despite_collisions_and_reused_ids(most_slots: int) -> None:
    rng, cache = random.Random(most_slots), ObjectCache[str](most_slots)
    names = {number: str(number) for number in range(100)}
    for highest in range(1, 100):
        ids = rng.choices(range(highest), k=rng.choice((0, 1, 20)))
        assert cache.get(arrays.ints(ids), lambda missing: map(names.__getitem__, missing)) == [
            names[one] for one in ids
        ]
        names[reused := rng.randrange(highest)] += "'"
        cache.forget_one(reused)


def test_an_object_cache_loads_each_id_once_while_it_has_room() -> None:
    cache, loaded = ObjectCache[int](128), list[int]()

    def load(missing: list[int]) -> list[int]:
        loaded.extend(missing)
        return missing

    for ids in ([1, 1], [5, 1], [100, 5, 0], [0, 1, 5, 100]):
        assert cache.get(arrays.ints(ids), load) == ids
    assert loaded == [1, 5, 0, 100]
