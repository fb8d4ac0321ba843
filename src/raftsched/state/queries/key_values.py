"""Reads the values of dedup keys and the members of sets. Both expire by the replicated clock."""

import math
from collections.abc import Mapping
from typing import NamedTuple

from raftsched.store.environment import View
from raftsched.store.executions import dedup_rows, set_rows
from raftsched.store.executions.dedup_rows import DedupRow, Name
from raftsched.store.executions.set_rows import Member, SetRow
from raftsched.v1.dedup_pb2 import GetKeysResponse

# A response ends with the value that brings it to this size.
RESPONSE_BYTES = 1 << 20


class ChangedKeys(NamedTuple):
    response: GetKeysResponse
    # The earliest expiry among the keys that were read and have a value.
    expiry_ms: float


def changed_keys(view: View, seen: Mapping[Name, int]) -> ChangedKeys:
    """Returns the keys whose versions differ from those in `seen`, in that order. Reads no other key's value."""
    state, size_bytes = view.state(), 0
    places = dedup_rows.places_of(view, [*seen])
    found = dedup_rows.read_without_results(view, places)
    present = {place: row for place, row in found.items() if _has_value(row, state.now_ms)}
    response = GetKeysResponse(index=state.applied_index)
    for (name, version), place in zip(seen.items(), places, strict=True):
        row = present.get(place)
        if (current := row.value_version if row else 0) == version:
            continue
        if size_bytes >= RESPONSE_BYTES:
            response.has_more = True
            break
        value = dedup_rows.read_result(view, place, row) if row else b""
        response.values.add(key=name.key, value=value, version=current, is_final=bool(row and row.is_final))
        size_bytes += len(value)
    return ChangedKeys(response, min((row.expiry_ms for row in present.values()), default=math.inf))


def _has_value(row: DedupRow, now_ms: int) -> bool:
    """A key that its execution may still need stays until retention has extended or removed it."""
    return row.completed and (row.expiry_ms > now_ms or row.is_start or bool(row.occurrence))


def current_set(view: View, head: bytes) -> SetRow | None:
    row = set_rows.read_set(view, head)
    return row if row and row.expiry_ms > view.state().now_ms else None


def members_page(
    view: View, generation: bytes, start: tuple[int, int], size: int
) -> tuple[list[Member], Member | None]:
    """Returns up to `size` members from (position, arrival) on, and the member after them."""
    page: list[Member] = []
    size_bytes = 0
    for member in set_rows.members(view, generation, *start):
        if len(page) == size or size_bytes >= RESPONSE_BYTES:
            return page, member
        page.append(member)
        size_bytes += len(member.value)
    return page, None
