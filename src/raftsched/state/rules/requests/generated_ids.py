"""Removes a generated request id once its client has *released* it, by saying that the call has had its response.

Such an id is "auto.OWN.RELEASED", perhaps with a suffix for each part of its call. Both *tags* have 32 hexadecimal
digits. OWN is new. RELEASED is the OWN of an earlier call that has succeeded, or zeros. So a release costs no message,
and depends on no clock or timeout. An id that is never released, as after an error, is kept like any other.

The table `generated_ids` has two kinds of rows:

    (_STORED, tag, key in `idempotency`) -> the time in that key's index row, whose value is the tag
    (_RELEASED, time u64, tag) -> empty

Invariant: a _STORED row exists exactly as long as its two rows in `idempotency`.
"""

import re
from collections.abc import Mapping, Sequence
from itertools import islice, takewhile

from raftsched.model.limits import MINUTE_MS
from raftsched.state.context import ApplyContext
from raftsched.store import keys
from raftsched.store.cursors import keys_with_prefix

# A released id stays this long, for the copies of its command that a node has proposed before it had the result.
GRACE_MS = 10 * MINUTE_MS
TAG_BYTES = 16

_FORM = re.compile(r"auto\.([0-9a-f]{32})\.([0-9a-f]{32})")
_NO_TAG = bytes(TAG_BYTES)
_STORED, _RELEASED = b"s", b"r"


def tags_of(request_id: str) -> bytes:
    """Returns the two tags of a generated id, or b"" for any other id."""
    return bytes.fromhex(found[1] + found[2]) if (found := _FORM.match(request_id)) else b""


def note(context: ApplyContext, stored: Sequence[bytes], tags: Sequence[bytes]) -> list[bytes]:
    """Records the tags of keys that are being stored in `idempotency`. Returns the values of their index rows."""
    now, table = keys.pack_id(context.now_ms), context.tables.generated_ids
    own = [both[:TAG_BYTES] if len(both) == 2 * TAG_BYTES else b"" for both in tags]
    rows = {_STORED + tag + key: now for tag, key in zip(own, stored, strict=True) if tag}
    for tag, both in zip(own, tags, strict=True):
        if tag and (released := both[TAG_BYTES:]) != _NO_TAG:
            rows[_RELEASED + now + released] = b""
    context.writer.put_many(table, [*rows], [*rows.values()])
    return own


def forget(context: ApplyContext, index_rows: Mapping[bytes, bytes]) -> None:
    """Deletes the _STORED rows of these index rows of `idempotency`, which are about to expire by age."""
    if stored := [_STORED + tag + key[keys.ID_BYTES :] for key, tag in index_rows.items() if tag]:
        context.writer.delete_many(context.tables.generated_ids, stored)


def due_releases(context: ApplyContext, now_ms: int, limit: int) -> list[bytes]:
    """Returns the keys of up to `limit` _RELEASED rows whose grace period is over."""
    end = _RELEASED + keys.pack_id(max(0, now_ms - GRACE_MS))
    releases = keys_with_prefix(context.writer.cursor(context.tables.generated_ids), _RELEASED)
    return [*islice(takewhile(end.__gt__, releases), limit)]


def remove_released(context: ApplyContext, limit: int) -> int:
    """Removes up to `limit` released ids, and returns their number. A release that finds none counts as one."""
    writer, table, left = context.writer, context.tables.generated_ids, limit
    stored: dict[bytes, bytes] = {}
    cursor, finished = writer.cursor(table), []
    for release in due_releases(context, context.now_ms, limit):
        of_tag = keys_with_prefix(cursor, _STORED + release[-TAG_BYTES:])
        found = [(key, cursor.value()) for key in islice(of_tag, left + 1)]
        stored.update(found[:left])
        if len(found) <= left:
            finished.append(release)
        if not (left := max(0, left - (len(found) or 1))):
            break
    if stored:
        times = {key[len(_STORED) + TAG_BYTES :]: time for key, time in stored.items()}
        writer.delete_many(context.tables.idempotency, [*times, *(time + key for key, time in times.items())])
    if stored or finished:
        writer.delete_many(table, [*finished, *stored])
    return limit - left
