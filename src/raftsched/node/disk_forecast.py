"""Samples the size of this node's state, keeps the samples across restarts, and forecasts from them (model/growth.py).

Only pages that are in use count as growth. So neither the Raft log, which is bounded, nor the free pages that a long
reader leaves behind look like a trend.
"""

import logging
import math
import struct
import zlib

from raftsched.internal.v1 import report_pb2
from raftsched.model import growth
from raftsched.model.growth import Bound, KeyLifetimes, Part, Sample
from raftsched.model.retention import RetentionSettings
from raftsched.node.disk_watch import DiskReading
from raftsched.store.environment import Store, View
from raftsched.store.sizes import part_bytes

logger = logging.getLogger(__name__)

SAMPLE_EVERY_S = 5.0
SAVE_EVERY_S = 60.0
# The file lies beside the state that it describes. It holds the samples, compressed by zlib, which adds a checksum.
FILE_NAME = "growth"
_SAMPLE = struct.Struct(f">q{len(Part)}Q")


class DiskForecaster:
    """This node's samples. Only the core thread uses it."""

    def __init__(self, store: Store, settings: RetentionSettings, key_lifetimes: KeyLifetimes) -> None:
        self._store, self._settings, self._key_lifetimes = store, settings, key_lifetimes
        self._file = store.path / FILE_NAME
        self._samples = self._load()
        # The monotonic times at which the next sample and the next save are due.
        self._sample_s = self._save_s = -math.inf

    def poll(
        self, disk: DiskReading, budget: report_pb2.BudgetStatus, *, now_ms: int, now_s: float
    ) -> report_pb2.DiskOutlook | None:
        """Returns a new forecast if one is due. Call only while the node is up to date: catching up is not growth."""
        if now_s < self._sample_s:
            return None
        self._sample_s = now_s + SAMPLE_EVERY_S
        with self._store.read() as view:
            used, sizes = view.used_bytes, part_bytes(view)
            bounds = self._bounds(view, sizes[Part.AUDIT], sizes[Part.DEDUP_KEYS])
        self._samples = growth.with_sample(self._samples, Sample(now_ms, tuple(sizes.values())))
        room = max(0, disk.free + disk.reusable - disk.reserve)
        evicts = 0 < budget.budget_bytes < used + room and not budget.is_unmet
        found = growth.forecast(self._samples, bounds, room, evicts=evicts)
        if budget.is_unmet and budget.is_exhausted and found.fitting_age_ms:
            # The old successes are gone already, so no retention stops the growth of the jobs.
            found = growth.Forecast(found.bytes_per_day, found.observed_ms, found.full_in_ms)
        if now_s >= self._save_s:
            self._save_s = now_s + SAVE_EVERY_S
            self.save()
        return report_pb2.DiskOutlook(
            disk_bytes=disk.total, state_bytes=used, room_bytes=room, is_urgent=found.is_urgent, **found._asdict()
        )

    def _bounds(self, view: View, audit_bytes: int, key_bytes: int) -> dict[Part, Bound]:
        settings = self._settings
        records = max(1, view.entries(view.tables.audit), view.entries(view.tables.audit_creates))
        return {
            Part.JOBS: Bound(settings.age_ms),
            Part.REQUEST_IDS: Bound(settings.request_id_age_ms),
            Part.DEDUP_KEYS: Bound(self._key_lifetimes.mean_ms(key_bytes)),
            Part.AUDIT: Bound(settings.audit_age_ms, audit_bytes * settings.audit_records / records or math.inf),
        }

    def save(self) -> None:
        """Replaces the file without syncing it, since losing the samples only delays the next forecast."""
        if not self._samples:
            return
        new = self._file.with_suffix(".new")
        try:
            new.write_bytes(zlib.compress(b"".join(_SAMPLE.pack(one.time_ms, *one.sizes) for one in self._samples)))
            new.replace(self._file)
        except OSError as error:
            logger.warning("cannot save the samples of the disk forecast: %s", error)

    def _load(self) -> list[Sample]:
        try:
            stored = _SAMPLE.iter_unpack(zlib.decompress(self._file.read_bytes()))
        except FileNotFoundError:
            return []
        except (OSError, zlib.error, struct.error) as error:
            logger.warning("cannot read %s, so the disk forecast starts again: %s", self._file, error)
            return []
        return [Sample(time_ms, tuple(sizes)) for time_ms, *sizes in stored]
