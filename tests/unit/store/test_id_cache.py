"""An IdCache never returns a stale record, and keeps its records while it grows."""

import random

import numpy as np
import pytest

from raftsched.store import arrays, id_cache
from raftsched.store.id_cache import IdCache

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
