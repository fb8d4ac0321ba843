"""A ring stays a sorted set, whether its members come and go singly or together."""

import random

import pytest

from raftsched.state.scheduler import ring


@pytest.mark.parametrize("chunk", [8, ring.CHUNK])
def test_a_ring_equals_a_sorted_set(chunk: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ring, "CHUNK", chunk)
    rng, own, members = random.Random(1), ring.Ring(), set[int]()
    for _ in range(500):
        some = {*rng.sample(range(100), rng.choice([0, 1, 3, 60, 100]))}
        if rng.random() < 0.5:
            own.add_all(some - members)
            members |= some
        else:
            own.remove_all(some & members)
            members -= some
        assert (own.members(), own.size) == (sorted(members), len(members))
        if members:
            position = rng.randrange(100)
            assert own.after(position) == min(members, key=lambda one: ring.order_after(position, one))
