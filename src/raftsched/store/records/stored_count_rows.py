"""The table `census`, from which a scrape reads its gauges without looking at jobs. Kept from level 2 on.

(PAUSED, job u64) -> its namespace, utf-8
(WATCHED, job u64) -> last_success_ms u64, awaited_ms u64: the first scheduled time since then; 0 for none
(PAUSED_COUNT or DEAD_COUNT, namespace utf-8) -> a count u64 above 0
JOBS_LEFT, DEAD_LETTERS_LEFT -> the highest key in `jobs` or `dead_letters` that is not counted yet
"""

PAUSED, WATCHED, PAUSED_COUNT, DEAD_COUNT, JOBS_LEFT, DEAD_LETTERS_LEFT = (bytes((kind,)) for kind in range(1, 7))

# A job with this label and value gets metrics of its own.
WATCH_LABEL, WATCH_VALUE = "raftsched/metrics", "true"
