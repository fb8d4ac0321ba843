"""The kernel reads ahead in a store's file only while a scan is at work."""

from contextlib import closing
from pathlib import Path

from raftsched.store.environment import Store
from raftsched.store.meta import meta_keys, meta_rows


def reads_ahead(store: Store) -> bool:
    """Whether the file's map lacks the kernel's flag for random reads."""
    _, details = Path("/proc/self/smaps").read_text().split(f"{store.path.resolve()}/data.mdb\n")
    return "rr" not in next(line for line in details.splitlines() if line.startswith("VmFlags")).split()


def test_readahead_is_on_while_any_scan_is_at_work(tmp_path: Path) -> None:
    (tmp_path / "a link").symlink_to(tmp_path)
    with closing(Store(tmp_path / "a link" / "the state")) as store:
        assert not reads_ahead(store)
        with store.readahead.scanning():
            with store.readahead.scanning():
                assert reads_ahead(store)
            assert reads_ahead(store)
        assert not reads_ahead(store)


def test_readahead_is_off_after_a_snapshot_is_installed(tmp_path: Path) -> None:
    with closing(Store(tmp_path / "state")) as store:
        store.write.put(meta_keys.META_STATE, meta_rows.StateRow().pack(), db=store.tables.meta)
        store.commit()
        store.copy_to(tmp_path / "copy")
        store.install(tmp_path / "copy")
        assert not reads_ahead(store)
