"""Replaces a follower's outdated state with a *placeholder*, to make room for a snapshot.

The placeholder has the applied index 0, and no entry is ever applied to it. It keeps what the node needs meanwhile,
even after a restart: the level and the members to reach its peers, and the grants, without which it would be open.
"""

from collections.abc import Iterator

from raftsched.store.batches import Row
from raftsched.store.checksums import coverage
from raftsched.store.environment import STAGED_NAME, Store, View
from raftsched.store.image import Image
from raftsched.store.meta import meta_keys, meta_rows

_KEPT = (*coverage.EXEMPT, meta_keys.META_MEMBERSHIP)
_GRANTS = (meta_keys.META_GRANT, meta_keys.META_REVOKED_TOKEN)


def access_rows(view: View) -> list[Row]:
    """Returns the rows of the table `meta` that say who may call the node."""
    rows = view.cursor(view.tables.meta)
    return [row for row in rows if row[0] == meta_keys.META_ACCESS_MODE or row[0].startswith(_GRANTS)]


def install_placeholder(store: Store) -> None:
    """Replaces the state atomically and durably. Call it on the writing thread, right after a commit."""

    def batches(name: str) -> Iterator[list[Row]]:
        if name == "meta":
            kept = [row for row in view.cursor(view.tables.meta) if row[0] in _KEPT] + access_rows(view)
            kept.append((meta_keys.META_STATE, meta_rows.StateRow().pack()))
            yield [(key, view.codecs[view.tables.meta].encode(key, value)) for key, value in sorted(kept)]

    with store.read() as view:
        Image(view, batches).write_to(store.path / STAGED_NAME)
    store.install(store.path / STAGED_NAME, is_placeholder=True)
