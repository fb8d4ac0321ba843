"""A backup file for tests of the commands that read one."""

from pathlib import Path

from raftsched.state.context import ApplyContext
from raftsched.store.environment import Store
from raftsched.store.files.backup_file import backup_chunks, describe
from raftsched.store.meta import meta_keys
from raftsched.store.meta.meta_rows import StateRow
from tests.unit.levels import raise_level


def backup_of(state: StateRow, directory: Path, name: str) -> Path:
    """Writes a backup file of an empty state, with `state` as the state that its header describes."""
    store = Store(directory / "old")
    raise_level(store)
    ApplyContext(store, node_id=0).writer.put(store.tables.meta, meta_keys.META_STATE, StateRow(applied_index=1).pack())
    store.commit()
    store.copy_to(copy := directory / f"copy-{name}")
    store.close()
    header = describe(state, size=copy.stat().st_size, cluster_id="old", node=1, version="0")
    (directory / name).write_bytes(b"".join(backup_chunks(header, [copy.read_bytes()])))
    return directory / name
