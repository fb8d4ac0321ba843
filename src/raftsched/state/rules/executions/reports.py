"""Checks a worker's report about executions against their fencing tokens and their states.

A *report* says what has happened to leased executions, for example that they have succeeded or failed.
"""

from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple, Protocol

import numpy as np

from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions.transitions import is_in
from raftsched.store import arrays, id_columns, keys
from raftsched.store.arrays import Ints, Mask
from raftsched.store.executions.batch import ExecutionBatch


class ReportedLeaseBlock(Protocol):
    """The part of a report that is about one lease: its fencing token, and the executions' concatenated 8-byte ids."""

    token: int
    executions: bytes


class Matched(NamedTuple):
    # The executions that the report changes, each once and in order of id, and the position of each in the report.
    accepted: ExecutionBatch
    positions: Ints
    # The executions that do not exist, have another token, or are in a state that the report cannot follow.
    stale: list[int]


def match(
    context: ApplyContext,
    blocks: Sequence[ReportedLeaseBlock],
    states: Collection[int],
    is_repeat: Callable[[ExecutionBatch], Mask],
) -> Matched:
    """Accepts the executions that have their lease block's token and are in one of `states`.

    `is_repeat` says which executions of a batch already show the report's effect. With the right token, those are
    neither accepted nor stale. If the report names an execution twice, the first valid mention counts.
    """
    ids = arrays.unpack(b"".join([block.executions for block in blocks]))
    tokens = arrays.unpack(
        b"".join([keys.pack_id(one.token) * (len(one.executions) // keys.ID_BYTES) for one in blocks])
    )
    order = arrays.stable_order(ids)
    found, exists = context.executions.find(ids[order])
    positions = order[exists]
    has_token = found.records["token"] == tokens[positions]
    is_valid = has_token & is_in(found, states)
    stale: list[int] = []
    if is_valid.size < ids.size or False in is_valid.tobytes():
        is_stale = np.ones(len(ids), np.bool_)
        is_stale[positions[is_valid | (has_token & is_repeat(found))]] = False
        stale = list(dict.fromkeys(id_columns.unpack_ids(arrays.pack(ids[is_stale]))))
        found, positions = found.where(is_valid), positions[is_valid]
    if (firsts := arrays.run_starts(found.ids)).size < positions.size:
        found, positions = found.take(firsts), positions[firsts]
    return Matched(found, positions, stale)
