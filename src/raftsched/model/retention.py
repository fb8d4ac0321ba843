"""The cluster's default retention periods, its size budget, and the number of dead letters that raises an alarm."""

from dataclasses import dataclass
from typing import NamedTuple

from raftsched.model.disk_capacity import largest_state
from raftsched.model.errors import InvalidField
from raftsched.model.limits import (
    DAY_MS,
    HOUR_MS,
    MINUTE_MS,
    RETENTION_AGE_MAX_MS,
    RETENTION_AGE_MIN_MS,
    RETENTION_EXECUTIONS_MAX,
)

DEFAULT_AGE_MS = 30 * DAY_MS
# A request is repeated within minutes, so a week is ample.
DEFAULT_REQUEST_ID_AGE_MS = 7 * DAY_MS
DEFAULT_DEAD_LETTER_QUOTA = 100_000
DEFAULT_AUDIT_AGE_MS = 365 * DAY_MS
DEFAULT_AUDIT_RECORDS = 1_000_000
AUDIT_RECORDS_MAX = 10**12
# The budget that `cluster init` and the Helm chart give a new cluster. The rest of the disk is for the Raft log, the
# reserve, free pages, and for what the budget may not remove.
INITIAL_BUDGET_PERCENT = 50


class SizeBudget(NamedTuple):
    """The size of the state above which the oldest successes are removed. At most one field is set; none: no budget."""

    size_bytes: int = 0
    percent: int = 0

    def bytes_on(self, disk_bytes: int) -> int:
        return self.size_bytes or min(disk_bytes * self.percent // 100, largest_state(disk_bytes))


@dataclass(frozen=True, slots=True)
class RetentionSettings:
    """One node's retention settings. Only the current leader's settings take effect. Raises InvalidField."""

    # How long executions, ranges of skipped occurrences and closed sessions are kept after they end; 0 means forever.
    age_ms: int = DEFAULT_AGE_MS
    # The number of each job's newest executions that are kept; 0 means no limit.
    executions: int = 0
    # How long request ids are kept after the first request, or after its one-offs' due time; 0 means forever.
    request_id_age_ms: int = DEFAULT_REQUEST_ID_AGE_MS
    # An alarm is raised above this number of dead letters; 0 disables it. The quota discards none of them.
    dead_letter_quota: int = DEFAULT_DEAD_LETTER_QUOTA
    # How long audit records are kept; 0 means forever.
    audit_age_ms: int = DEFAULT_AUDIT_AGE_MS
    # The maximum number of audit records; 0 means no limit. It applies separately to the creation of one-off jobs and
    # to all other changes.
    audit_records: int = DEFAULT_AUDIT_RECORDS
    # How long the change feed and the resolved alerts are kept; with 0, only their sizes are limited.
    event_age_ms: int = 0
    # None stands for the budget that the cluster was created with, which is the first leader's `initial_max_size`.
    max_size: SizeBudget | None = None
    initial_max_size: SizeBudget | None = None
    # The budget spares a success for this long after its end, so that its caller can fetch the result.
    min_age_ms: int = MINUTE_MS
    # How long after its failure a dead letter is discarded; 0 means never.
    dead_letter_max_age_ms: int = 0

    def __post_init__(self) -> None:
        for name in ("age_ms", "request_id_age_ms", "audit_age_ms", "dead_letter_max_age_ms"):
            age_ms = getattr(self, name)
            if age_ms and not RETENTION_AGE_MIN_MS <= age_ms <= RETENTION_AGE_MAX_MS:
                raise InvalidField("must be 1 s to 10 years, or 0", field=f"retention.{name}")
        if not RETENTION_AGE_MIN_MS <= self.min_age_ms <= RETENTION_AGE_MAX_MS:
            raise InvalidField("must be 1 s to 10 years", field="retention.min_age")
        # A much shorter age would remove events before even a connected reader has them.
        if self.event_age_ms and not HOUR_MS <= self.event_age_ms <= RETENTION_AGE_MAX_MS:
            raise InvalidField("must be 1 hour to 10 years, or 0", field="retention.event_age_ms")
        if not 0 <= self.executions <= RETENTION_EXECUTIONS_MAX:
            raise InvalidField(f"must be at most {RETENTION_EXECUTIONS_MAX:,}", field="retention.executions")
        if not 0 <= self.audit_records <= AUDIT_RECORDS_MAX:
            raise InvalidField(f"must be 0 to {AUDIT_RECORDS_MAX:,}", field="retention.audit_records")
        if self.dead_letter_quota < 0:
            raise InvalidField("must not be negative", field="retention.dead_letter_quota")
