"""The keys of the table `stored_counts`, from which a metrics scrape reads its gauges without scanning jobs.

    (PAUSED, job u64) -> the paused job's namespace, utf-8
    (WATCHED, job u64) -> last_success_ms u64, awaited_ms u64 (the first scheduled time since then; 0: none)
    (PAUSED_COUNT or DEAD_COUNT, namespace utf-8) -> the number of paused jobs or dead letters u64; absent for 0

The keys 5 and 6 are taken: a state that has them is not settled.
"""

PAUSED, WATCHED, PAUSED_COUNT, DEAD_COUNT = (bytes((kind,)) for kind in range(1, 5))

# A job with this label and value is *watched*: it gets its own metric series.
WATCH_LABEL, WATCH_VALUE = "raftsched/metrics", "true"
