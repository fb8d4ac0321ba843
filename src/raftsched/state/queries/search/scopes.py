"""Tests the profiles of many jobs for their namespace, queue and handler, as arrays."""

from itertools import product
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from raftsched.model.limits import MINUTE_MS
from raftsched.state.queries.jobs import get_profile
from raftsched.store import arrays
from raftsched.store.arrays import Ints, Mask
from raftsched.store.environment import View
from raftsched.store.jobs import profile_rows

_UNKNOWN, _OUTSIDE, _INSIDE = range(3)
# Verdicts take a byte for each profile id. They are cached for ids below this bound, and for so many sets of scopes.
_CACHED_IDS, _CACHED_SETS = 1 << 22, 8
_CACHED_SETTINGS = 4_096
# The costs of looking up settings and of decoding them, in roughly microseconds. Looking up a profile costs 1.
_LOOKUP_COST, _SETTINGS_COST = 2, 15


class Scope(NamedTuple):
    """The jobs with these names. An empty name stands for any."""

    namespace: str
    queue: str
    handler: str


def are_within(view: View, scopes: frozenset[Scope], profiles: Ints) -> tuple[Mask, int]:
    """Returns whether each of one or more profiles is in one of the scopes, and the cost of finding that out."""
    if not scopes:
        return np.zeros(len(profiles), np.bool_), 0
    verdicts = _verdicts(view, scopes, arrays.largest(profiles))
    found, cost = verdicts.by_id.take(profiles, mode="clip"), 0
    if len(unknown := (found == _UNKNOWN).nonzero()[0]):
        missing = arrays.distinct(profiles[unknown])
        decided, cost = verdicts.decide(view, missing)
        found[unknown] = decided[missing.searchsorted(profiles[unknown])]
    is_inside: Mask = found == _INSIDE
    return is_inside, cost


class _Verdicts:
    """Whether profiles are in some scopes. Threads may share it, since each writes only what the others would.

    A profile never changes, but the id of a removed one is used again once the ids have wrapped around. They cannot go
    round within a minute, so the verdicts hold for that long, unless the newest id has fallen.
    """

    def __init__(self, view: View, scopes: frozenset[Scope], highest: int) -> None:
        self._scopes, self._state = scopes, view.state()
        # The last item stands for all higher ids, and stays unknown.
        self.by_id = np.zeros(min(4 * highest + 2, _CACHED_IDS), np.uint8)
        self._by_settings: dict[bytes, int] = {}

    def can_serve(self, view: View, highest: int) -> bool:
        state, has_room = view.state(), len(self.by_id) >= min(highest + 2, _CACHED_IDS)
        return (
            has_room and state.profiles >= self._state.profiles and abs(state.now_ms - self._state.now_ms) < MINUTE_MS
        )

    def decide(self, view: View, profiles: Ints) -> tuple[NDArray[np.uint8], int]:
        """Returns the verdicts on these profiles, and their cost. It decodes one profile for each of the settings."""
        profile_keys, cost = profiles.astype(">u4").view("V4").tolist(), len(profiles)
        settings = profile_rows.settings_of(view, profile_keys)
        samples = dict(zip(settings, profile_keys, strict=True))
        cost += _LOOKUP_COST * len(samples)
        if len(by_settings := self._by_settings) > _CACHED_SETTINGS:
            by_settings = self._by_settings = {}
        for one in [one for one in samples if one not in by_settings]:
            profile, cost = get_profile(view, samples[one]), cost + _SETTINGS_COST
            names = product((profile.namespace, ""), (profile.queue, ""), (profile.handler, ""))
            by_settings[one] = _OUTSIDE if self._scopes.isdisjoint(names) else _INSIDE
        decided = np.frombuffer(bytes(map(by_settings.__getitem__, settings)), np.uint8)
        is_cached = profiles < len(self.by_id) - 1
        self.by_id[profiles[is_cached]] = decided[is_cached]
        return decided, cost


def _verdicts(view: View, scopes: frozenset[Scope], highest: int) -> _Verdicts:
    cached: dict[frozenset[Scope], _Verdicts] = view.lasting.setdefault(profile_rows.StoredProfile, {})
    if (found := cached.get(scopes)) is None or not found.can_serve(view, highest):
        if len(cached) >= _CACHED_SETS:
            cached.clear()
        found = cached[scopes] = _Verdicts(view, scopes, highest)
    return found
