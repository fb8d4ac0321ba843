"""Finds the jobs that some alert rules may cover, and passes over the others as arrays."""

import re
from collections.abc import Sequence
from itertools import compress

from raftsched.state.queries.search.scopes import Scope, are_within
from raftsched.store import arrays, rows
from raftsched.store.environment import View
from raftsched.store.jobs import job_heads, job_table
from raftsched.v1.alert_pb2 import AlertRule

# One call reads the heads of at most this many jobs, and the labels of so many. Each takes under a millisecond.
_MOST_HEADS, _MOST_LABELS = 4_096, 512


class RuleCoverage:
    """The rules must name no job. It may find a few jobs that they do not cover."""

    def __init__(self, rules: Sequence[AlertRule]) -> None:
        self._whole = frozenset(_scope(rule) for rule in rules if not rule.labels)
        self._by_label = frozenset(_scope(rule) for rule in rules if rule.labels)
        # Finds one of the labels of any rule, in a job's stored bytes.
        labels = {rows.pack_job_tail("", [min(rule.labels.items())]) for rule in rules if rule.labels}
        self._find_label = re.compile(b"|".join(map(re.escape, sorted(labels)))).search
        # How many jobs the next call reads. It is lower where most of them need a look at their labels or profiles.
        self._count = _MOST_LABELS

    def after(self, view: View, job: int) -> tuple[list[bytes], int, int] | None:
        """Examines some jobs after this id, or returns None if there is none.

        Returns the keys of those that may be covered, the last id examined, and the cost in roughly microseconds.
        """
        if (stretch := job_heads.stretch_beyond(view, job, self._count)) is None:
            return None
        ids, profiles, cost = stretch.ids, arrays.ints(stretch.heads["profile"]), stretch.cost
        is_covered, its_cost = are_within(view, self._whole, profiles)
        cost += its_cost
        if self._by_label:
            may_be_covered, its_cost = are_within(view, self._by_label, profiles)
            unclear = (may_be_covered & ~is_covered).nonzero()[0]
            if len(unclear) > _MOST_LABELS:
                ids, unclear = ids[: unclear[_MOST_LABELS]], unclear[:_MOST_LABELS]
            stored = job_table.get_stored(view, arrays.as_keys(ids[unclear]))
            is_covered[[*compress(unclear.tolist(), map(self._find_label, stored))]] = True
            cost += its_cost + len(unclear)
        self._count = max(_MOST_LABELS, min(_MOST_LABELS * len(ids) // cost, _MOST_HEADS))
        return arrays.as_keys(ids[is_covered[: len(ids)]]), ids.item(-1), cost


def _scope(rule: AlertRule) -> Scope:
    return Scope(rule.namespace, rule.queue, rule.handler)
