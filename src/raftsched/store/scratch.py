"""A stopped node's store, opened so that entries can be applied to it while its files stay unchanged."""

from collections.abc import Iterator
from contextlib import contextmanager

import lmdb

from raftsched.store.checksums import correction
from raftsched.store.environment import LMDB_MAJOR, TABLE_NAMES, Store, Tables, View, level_of
from raftsched.store.files.readahead import Readahead
from raftsched.store.files.structure import check_structure
from raftsched.store.formats import check_level
from raftsched.store.meta import meta_keys


class ScratchStore(Store):
    """Keeps all changes in one write transaction that is never committed, even the tables that an older file lacks.

    One thread uses it, and no other process may have the file open. Its methods may raise lmdb.Error. If more than
    512 MiB of pages change, LMDB spills some into unused parts of the file, where no reader ever finds them.
    """

    # Whether `correct` has changed any row.
    _is_corrected = False

    def correct(self, *, keeps_corrupt: bool) -> list[str]:
        """See `correction.correct`."""
        with self.readahead.scanning():
            notes = correction.correct(self, keeps_corrupt=keeps_corrupt)
        self._is_corrected = bool(notes)
        return notes

    def commit(self) -> None:
        self.write_deferred()
        self._forget_written()

    @contextmanager
    def read(self, *, allow_placeholder: bool = False) -> Iterator[View]:  # noqa: ARG002 - it always does
        yield View(self.write, self.tables)

    def revert(self) -> None:
        """Discards all changes but the corrections. The handles in `tables` are replaced."""
        self.abort()
        self._env.close()
        self._open()
        if self._is_corrected:
            self.correct(keeps_corrupt=True)

    def _check_structure(self) -> None:
        check_structure(self.path / "data.mdb", checks_order=False)

    def _remove_leftovers(self) -> None:
        """Leaves them."""

    def _open(self, *, any_level: bool = True) -> None:  # noqa: ARG002 - it always does
        data = self.path / "data.mdb"
        self._env = lmdb.Environment(
            str(self.path), map_size=self._map_size, lock=False, max_dbs=len(TABLE_NAMES), lib_version=LMDB_MAJOR
        )
        try:
            # As in `check_end`, which would extend the file.
            if data.stat().st_size <= self._env.info()["last_pgno"] * self._env.stat()["psize"]:
                check_structure(data, max_bytes=None, checks_order=False)
            self.tables = Tables(*(self._env.open_db(name.encode(), txn=self.write) for name in TABLE_NAMES))
            with self.read() as view:
                release = view.get(view.tables.meta, meta_keys.META_LEVEL_RELEASE) or b""
                check_level(self.path, level_of(view), release.decode(errors="replace"))
        except BaseException:
            self.close()
            raise
        self.readahead = Readahead(data, self._env.info()["map_size"])
        self.tags = {getattr(self.tables, name): bytes((number,)) for number, name in enumerate(TABLE_NAMES)}
