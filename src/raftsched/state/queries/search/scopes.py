"""Tests the profiles of many jobs for their namespace, queue and handler, as arrays."""

from itertools import product
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from raftsched.state.queries.jobs import get_profile
from raftsched.store import arrays
from raftsched.store.arrays import Ints, Mask
from raftsched.store.environment import View
from raftsched.store.jobs import profile_rows

_UNKNOWN, _OUTSIDE, _INSIDE = range(3)
# Verdicts take a byte for each profile id. They are cached for ids below this bound, and for so many sets of scopes.
_CACHED_IDS, _CACHED_SETS = 1 << 22, 8
# The cost of decoding settings, in roughly microseconds. Looking up a profile costs 1.
_SETTINGS_COST = 8


class Scope(NamedTuple):
    """The jobs with these names. An empty name stands for any."""

    namespace: str
    queue: str
    handler: str


def are_within(view: View, scopes: frozenset[Scope], profiles: Ints) -> tuple[Mask, int]:
    """Returns whether each profile is in one of the scopes, and the cost of finding that out."""
    if not scopes:
        return np.zeros(len(profiles), np.bool_), 0
    verdicts = _cached_verdicts(view, scopes, arrays.largest(profiles))
    # The last item stands for all ids that are not cached, and stays unknown.
    found, cost = verdicts.take(profiles, mode="clip"), 0
    if len(unknown := (found == _UNKNOWN).nonzero()[0]):
        missing = arrays.distinct(profiles[unknown])
        decided, cost = _decide(view, scopes, missing)
        found[unknown] = decided[missing.searchsorted(profiles[unknown])]
        is_cached = missing < len(verdicts) - 1
        verdicts[missing[is_cached]] = decided[is_cached]
    is_inside: Mask = found == _INSIDE
    return is_inside, cost


def _cached_verdicts(view: View, scopes: frozenset[Scope], highest: int) -> NDArray[np.uint8]:
    """Returns the verdicts by profile id. Threads may share them, since each writes only what the others would.

    A profile never changes. The catalog clears this cache of the write transaction when it removes one.
    """
    cached: dict[frozenset[Scope], NDArray[np.uint8]] = view.shared.setdefault(profile_rows.StoredProfile, {})
    if (found := cached.get(scopes)) is None or len(found) < min(highest + 2, _CACHED_IDS):
        if len(cached) >= _CACHED_SETS:
            cached.clear()
        found = cached[scopes] = np.zeros(min(4 * highest + 2, _CACHED_IDS), np.uint8)
    return found


def _decide(view: View, scopes: frozenset[Scope], profiles: Ints) -> tuple[NDArray[np.uint8], int]:
    """Decodes one profile for each of the distinct settings."""
    profile_keys = profiles.astype(">u4").view("V4").tolist()
    settings = profile_rows.settings_of(view, profile_keys)
    verdicts = {}
    for one, profile_key in dict(zip(settings, profile_keys, strict=True)).items():
        profile = get_profile(view, profile_key)
        names = product((profile.namespace, ""), (profile.queue, ""), (profile.handler, ""))
        verdicts[one] = _OUTSIDE if scopes.isdisjoint(names) else _INSIDE
    decided = np.frombuffer(bytes(map(verdicts.__getitem__, settings)), np.uint8)
    return decided, len(profiles) + _SETTINGS_COST * len(verdicts)
