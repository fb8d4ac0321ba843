"""Finds the broadcasts after a cursor, and decides whether their reader may have missed any."""

import heapq
import math
from bisect import bisect_right
from collections.abc import Collection, Iterator, Sequence
from itertools import islice, repeat, takewhile
from operator import attrgetter
from typing import NamedTuple

from raftsched.api.broadcasts.buffer import Buffer, Message, Origin, Topic
from raftsched.api.broadcasts.cursors import Cursor, OriginId, Position

PAGE_BYTES = 1 << 20
# A cursor keeps its positions in origins that this node does not know, because other nodes may have their messages.
# Every restart of a node adds one, so only this many stay.
MAX_UNKNOWN_ORIGINS = 12


class Page(NamedTuple):
    messages: Sequence[Message]
    cursor: Cursor
    missed: bool


def cursor_for_now(buffer: Buffer, wall_ms: int) -> Cursor:
    positions = {one.id: Position(one.newest, _has_ended(buffer, one.id)) for one in buffer.origins.values()}
    return Cursor(wall_ms, positions)


def read(buffer: Buffer, topics: Collection[Topic], cursor: Cursor, now_s: float, wall_ms: int) -> Page:
    """Returns the next messages of the topics. No position ever falls, so a node that is behind repeats nothing."""
    since_s = now_s - (wall_ms - cursor.since_ms) / 1000
    before: dict[OriginId, Position] = {}
    for origin in buffer.origins.values():
        if position := cursor.positions.get(origin.id) or _first_position(origin, since_s):
            before[origin.id] = position
    sequences = {origin_id: position.sequence for origin_id, position in before.items()}
    missed = any(_newest_loss(buffer.origins[one], topics) > sequence for one, sequence in sequences.items())

    messages: list[Message] = []
    size_bytes, is_complete = 0, True
    for message, origin_id in _unread(buffer, topics, before):
        if (size_bytes := size_bytes + message.size_bytes) > PAGE_BYTES and messages:
            is_complete = False
            break
        messages.append(message)
        sequences[origin_id] = message.sequence
    if is_complete:
        sequences = {one: max(sequence, buffer.origins[one].received) for one, sequence in sequences.items()}

    unknown = [item for item in cursor.positions.items() if item[0] not in buffer.origins]
    unknown.sort(key=lambda item: item[1].knows_end)
    positions = {}
    for origin_id, position in (*before.items(), *unknown[:MAX_UNKNOWN_ORIGINS]):
        # Nobody knows what a process has published just before its end.
        has_ended = _has_ended(buffer, origin_id)
        missed |= has_ended and not position.knows_end
        knows_end = has_ended or (position.knows_end and origin_id not in buffer.origins)
        positions[origin_id] = Position(sequences.get(origin_id, position.sequence), knows_end)
    return Page(messages, Cursor(cursor.since_ms, positions), missed)


def _has_ended(buffer: Buffer, origin_id: OriginId) -> bool:
    return origin_id.node in buffer.current and buffer.current[origin_id.node].id != origin_id


def _first_position(origin: Origin, since_s: float) -> Position | None:
    """Returns where a reader begins in an origin that its cursor lacks, or None until this node has caught up that far.

    Usually the origin is younger than the cursor, and the reader begins at 0. But the cursor may be from a node that
    had just started, and had not heard of the origin. The reader must then not get what was published before.
    """
    sequence = max((origin.lost_through, *origin.lost.values())) if origin.lost_s < since_s else 0
    for message in takewhile(lambda message: message.published_s < since_s, origin.messages.values()):
        sequence = max(sequence, message.sequence)
    if sequence == origin.received < origin.newest and origin.ended_s == math.inf:
        return None
    return Position(sequence, origin.ended_s < since_s)


def _newest_loss(origin: Origin, topics: Collection[Topic]) -> int:
    return max(origin.lost_through, *(origin.lost.get(topic, 0) for topic in topics))


def _unread(
    buffer: Buffer, topics: Collection[Topic], positions: dict[OriginId, Position]
) -> Iterator[tuple[Message, OriginId]]:
    """Yields the messages after the positions, in the order of their arrival."""
    runs = []
    for kept in filter(None, map(buffer.topics.get, topics)):
        for origin, messages in kept.by_origin.items():
            if (position := positions.get(origin.id)) and messages[-1].sequence > position.sequence:
                first = bisect_right(messages, position.sequence, key=attrgetter("sequence"))
                runs.append(zip(islice(messages, first, None), repeat(origin.id)))
    return iter(heapq.merge(*runs))
