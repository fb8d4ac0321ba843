"""Decides which lost leases count against an execution.

A long job on spot machines loses many leases, and so does a poison job. They differ in what the lost attempt achieved:

| the attempt                                    | earlier suspicion    | earlier strikes | this loss |
|------------------------------------------------|----------------------|-----------------|-----------|
| made new progress                              | cleared              | cleared         | no strike |
| ran for HEALTHY_RUN_MS                         | cleared              | kept            | no strike |
| ... but about as long as the previous lost one | cleared, a few times | kept            | a strike  |
| did neither                                    | raised by a crash    | kept            | a strike  |

A *strike* is a loss that counts towards MAX_LOST_LEASES. The third row catches a job that leaks memory: it kills each
worker after about the same time.

Progress is *new* if the journal has grown, or if the attempt's last report differs from those of the recent lost
attempts. A number must also lie outside the range of theirs, because a poison job that counts from 0 in each attempt
dies at slightly different counts.
"""

import math
import re
import zlib
from dataclasses import dataclass, replace
from typing import NamedTuple

HEALTHY_RUN_MS = 60_000
# With this many strikes, equally long runs no longer clear the suspicion. Enough are left to isolate the culprit.
_STRIKES_IN_DOUBT = 8
_REMEMBERED_REPORTS = 16
_NUMBER = re.compile(rb"-?\d{1,30}(\.\d+)?([eE][-+]?\d\d?)?")


class LostAttempt(NamedTuple):
    # How long the handler is known to have run; 0 if it may not have begun.
    run_ms: int
    # The value of its last progress report, or None if it has sent none.
    progress: bytes | None
    journal_length: int


@dataclass(frozen=True, slots=True)
class Losses:
    """What an execution's lost attempts have achieved."""

    # The number of its lost leases that are no strikes.
    excused: int = 0
    # The run time of the latest lost attempt, or 0 if that was below half of HEALTHY_RUN_MS.
    run_ms: int = 0
    journal_length: int = 0
    # The range of the last reports that were numbers, and the checksums of the recent other ones.
    lowest: float = math.inf
    highest: float = -math.inf
    checksums: tuple[int, ...] = ()

    def after(self, attempt: LostAttempt, lost_leases: int) -> tuple["Losses", bool]:
        """Returns the next value, and whether the earlier suspicion is cleared. `lost_leases` includes this loss."""
        advanced = self._with_progress(attempt)
        following = replace(advanced, run_ms=attempt.run_ms if 2 * attempt.run_ms >= HEALTHY_RUN_MS else 0)
        if advanced != self:
            return replace(following, excused=lost_leases), True
        if attempt.run_ms < HEALTHY_RUN_MS:
            return following, False
        if 4 * abs(attempt.run_ms - self.run_ms) <= max(attempt.run_ms, self.run_ms):
            return following, lost_leases - self.excused < _STRIKES_IN_DOUBT
        return replace(following, excused=self.excused + 1), True

    def is_outlived_by(self, run_ms: int) -> bool:
        """Whether an attempt that is still running has got well past the point at which the previous one was lost."""
        return run_ms >= max(HEALTHY_RUN_MS, 2 * self.run_ms)

    def _with_progress(self, attempt: LostAttempt) -> "Losses":
        """Returns an equal value unless the attempt's progress is new."""
        known = replace(self, journal_length=max(self.journal_length, attempt.journal_length))
        if attempt.progress is None or (checksum := zlib.crc32(attempt.progress)) in self.checksums:
            return known
        if _NUMBER.fullmatch(attempt.progress):
            # Parsing and comparing are exact in IEEE 754, so all replicas agree.
            number = float(attempt.progress)
            return replace(known, lowest=min(self.lowest, number), highest=max(self.highest, number))
        return replace(known, checksums=(*self.checksums, checksum)[-_REMEMBERED_REPORTS:])
