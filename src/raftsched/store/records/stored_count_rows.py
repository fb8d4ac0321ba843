"""The keys of the table `stored_counts`, from which a metrics scrape reads its gauges without scanning jobs.

It is maintained from level 2 on.

    (PAUSED, job u64) -> the paused job's namespace, utf-8
    (WATCHED, job u64) -> last_success_ms u64, awaited_ms u64 (the first scheduled time since then; 0: none)
    (PAUSED_COUNT or DEAD_COUNT, namespace utf-8) -> the number of paused jobs or dead letters u64; absent for 0
    JOBS_LEFT, DEAD_LETTERS_LEFT -> the highest key in `jobs` or `dead_letters` that is not counted yet

The last two rows exist only after the upgrade to level 2, until a scan has counted the older jobs and dead letters.
"""

PAUSED, WATCHED, PAUSED_COUNT, DEAD_COUNT, JOBS_LEFT, DEAD_LETTERS_LEFT = (bytes((kind,)) for kind in range(1, 7))

# A job with this label and value is *watched*: it gets its own metric series.
WATCH_LABEL, WATCH_VALUE = "raftsched/metrics", "true"
