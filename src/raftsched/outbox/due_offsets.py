"""Lists the offsets with which some rows store `due_ms`, for both implementations of the table.

A relay of a release that does not know such a row never finds it due.
"""

from raftsched.outbox import schedule_rows, signal_rows

# The prefix and the suffix of a row's request id, and its offset. The first match counts.
DUE_OFFSETS_MS = (
    (signal_rows.REQUEST_ID_PREFIX, "", signal_rows.DUE_OFFSET_MS),
    (schedule_rows.REQUEST_ID_PREFIX, schedule_rows.REQUEST_ID_SUFFIX, schedule_rows.DUE_OFFSET_MS),
    (schedule_rows.REQUEST_ID_PREFIX, "", schedule_rows.EARLIER_DUE_OFFSET_MS),
)
