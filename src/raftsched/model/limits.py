"""The bounds on what callers and workers may send, and some defaults. Times are in milliseconds, sizes in bytes.

The bounds on alerts and on grants are in `alerts.py` and `grants.py`.
"""

SECOND_MS = 1_000
MINUTE_MS = 60 * SECOND_MS
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS
YEAR_MS = 365 * DAY_MS + 6 * HOUR_MS

# The clock of a node that accepts a request is assumed to be within this distance of the replicated clock. Nodes aim to
# stay within two seconds.
CLOCK_SKEW_MS = MINUTE_MS

# A DNS label's length: namespaces and queues end up in metric labels, host names and file names.
NAMESPACE_MAX_LENGTH = 63
QUEUE_MAX_LENGTH = 63
# Long enough for a path-like name, short enough for a column of a table.
NAME_MAX_LENGTH = 200
HANDLER_MAX_LENGTH = 200
# The store uses a tenant's name in a key of at most 510 bytes, and a character may take four bytes.
TENANT_MAX_LENGTH = 100
# RFC 6838 allows 127 + 1 + 127 characters in a media type; the rest is for a parameter such as charset.
CONTENT_TYPE_MAX_LENGTH = 300
REQUEST_ID_MAX_LENGTH = 200
WORKER_NAME_MAX_LENGTH = 200

# A job's payload is an argument, not a data set: it goes through the log of every node.
PAYLOAD_MAX_BYTES = 4 * 1024 * 1024
# A payload above this size is *large*. It needs a worker that accepts it.
SMALL_PAYLOAD_MAX_BYTES = 256 * 1024
# These bounds keep a batch small enough for one log entry that a follower receives in one message.
BATCH_MAX_JOBS = 10_000
BATCH_MAX_BYTES = 16 * 1024 * 1024
# The most jobs, workflows, calendars and limits in one `apply`.
APPLY_MAX_RESOURCES = 100_000
# The most different job keys in a batch. Each may replace or cancel a stored job, which costs far more than a create.
BATCH_MAX_KEYS = 2_000
# A batch with more distinct settings has its profiles interned beforehand, this many in each log entry.
INTERNED_AT_ONCE = 1_000
# The most independent creates in one BulkCreateJobs call. It is below BATCH_MAX_JOBS, because each is a separate
# command, and one response must have the results of all.
BULK_MAX_REQUESTS = 1_000

# The most upstreams of one job. Each lease of the job's executions lists them all to the worker.
UPSTREAMS_MAX_COUNT = 500
# The most dependencies of all jobs in one create. Each writes two rows, all within one log entry.
EDGES_MAX_COUNT = 50_000
WORKFLOW_MAX_NODES = 10_000
NODE_NAME_MAX_LENGTH = 100
# A handler's result goes through the log of every node, as a payload does.
RESULT_MAX_BYTES = 4 * 1024 * 1024
# The limit for the result of a dedup key.
SMALL_RESULT_MAX_BYTES = 64 * 1024

# The reason for a pause needs a sentence or two.
PAUSE_NOTE_MAX_LENGTH = 500
PAUSED_QUEUES_MAX = 100_000

# A higher threshold of consecutive failures would in practice never pause the job.
PAUSE_AFTER_FAILURES_MAX = 10_000
AT_MOST_ONCE_GRACE_DEFAULT_MS = HOUR_MS
AT_MOST_ONCE_GRACE_MAX_MS = 7 * DAY_MS
# The bounds of ClaimStarts and of its response; see worker.proto.
START_CLAIMS_MAX = 100
START_CLAIMS_AFTER_MAX = 1_000
START_CLAIM_VALUE_MAX_BYTES = 256

# This many ticks fit in one log entry below a megabyte, and cover about a year at one every five minutes.
BACKFILL_MAX_TICKS = 100_000
# Each execution of a backfill is fired separately, so its rate is bounded.
BACKFILL_INTERVAL_MIN_MS = 100
BACKFILL_INTERVAL_MAX_MS = DAY_MS

# Labels are for filters. A list reads each job's whole row, so the row must stay small.
LABELS_MAX_COUNT = 32
LABEL_KEY_MAX_LENGTH = 63
LABEL_VALUE_MAX_LENGTH = 200

# There are few priorities, because each one splits the ready queue into further subqueues.
PRIORITY_MAX = 9

# With a backoff capped at an hour, 10,000 attempts last more than a year, which amounts to retrying forever.
MAX_ATTEMPTS_MAX = 10_000
# The defaults here complete a policy that names its attempts or its backoff. For others, see inputs/default_retry.py.
MAX_ATTEMPTS_DEFAULT = 3
INITIAL_BACKOFF_DEFAULT_MS = SECOND_MS
MAX_BACKOFF_DEFAULT_MS = HOUR_MS
# A longer backoff would in effect abandon the execution.
BACKOFF_MAX_MS = 30 * DAY_MS
MULTIPLIER_DEFAULT = 2.0
# At 100, the third delay is already 10,000 times the first.
MULTIPLIER_MAX = 100.0

# A worker must keep its lease for the whole run. A process that runs longer is a service, not a job.
RUN_TIMEOUT_MAX_MS = 30 * DAY_MS
# Jitter spreads a thundering herd; more than an hour would change the schedule. Tick tables, the replicated lists of a
# cron schedule's ticks, keep past ticks for at least this long, because jitter may delay a tick's run by as much.
JITTER_MAX_MS = HOUR_MS
# Sub-second scheduling is out of scope.
INTERVAL_MIN_MS = SECOND_MS
INTERVAL_MAX_MS = 10 * YEAR_MS
# A run_at further away is more often a mistake than a plan.
HORIZON_MS = 100 * YEAR_MS
# A field that lists every minute of an hour has under 200 characters.
CRON_MAX_LENGTH = 1_000
# A schedule with more parts than this would be too hard to understand.
EXPRESSIONS_MAX = 32
EXCLUSIONS_MAX = 32
CALENDARS_MAX = 8
# These bounds allow decades of holidays, and keep a calendar's row to about 100 KB.
CALENDAR_DATES_MAX = 5_000
CALENDAR_WINDOWS_MAX = 1_000
# A window must be well below a century, because a schedule without a tick for that long counts as ended.
CALENDAR_WINDOW_MAX_MS = 50 * YEAR_MS
# A calendar may move ticks to another day only in a schedule with at most this many ticks a day. In a more frequent
# schedule, it can only exclude them.
MOVED_TICKS_PER_DAY_MAX = 96
# The longest name in the tz database has 32 characters.
TIME_ZONE_MAX_LENGTH = 64

# The leases that an execution may lose before it becomes a dead letter, apart from those that losses.py excuses. An
# execution that crashes its workers becomes one after fewer; see suspicion.py.
MAX_LOST_LEASES = 20
# The same, including the excused ones. It ends a poison job whose progress always looks new, such as a timestamp.
MAX_LOST_LEASES_IN_ALL = 250
# An error message is read by people. A stack trace fits, but a core dump does not.
ERROR_MAX_BYTES = 4 * 1024
# The tail of an attempt's output that Attempt.output shows: about a hundred lines.
OUTPUT_MAX_BYTES = 8 * 1024
# Both ends of an attempt's output together.
LONG_OUTPUT_MAX_BYTES = 1024 * 1024
# The output of an execution's newest attempts. Each older attempt keeps only its tail.
EXECUTION_OUTPUT_MAX_BYTES = 3 * LONG_OUTPUT_MAX_BYTES
# The most output in one response of a worker or a node.
OUTPUT_CHUNK_MAX_BYTES = 64 * 1024
# Offsets in an output stay below this number, so that they are exact in JSON.
OUTPUT_OFFSET_LIMIT = 1 << 52
# The checkpoint that a handler saves with its progress. A typical pagination cursor of a storage service fits several
# times.
PROGRESS_MAX_BYTES = 4 * 1024
PROGRESS_MESSAGE_MAX_LENGTH = 500
RETENTION_AGE_MIN_MS = SECOND_MS
RETENTION_AGE_MAX_MS = 10 * YEAR_MS
# The most executions that a job's retention may keep by number. Finding the oldest one to keep reads all of them.
RETENTION_EXECUTIONS_MAX = 100_000
DEDUP_KEY_MAX_LENGTH = 200
# The most claims and completions of dedup keys in one call. The response may have a result of the maximum size for
# each.
DEDUP_BULK_MAX_REQUESTS = 250
# How long a dedup key, with which a handler performs a side effect only once, is kept. It must outlast the execution's
# retries. Keys that are needed for more than a year belong in a database.
DEDUP_KEEP_MIN_MS = SECOND_MS
DEDUP_KEEP_DEFAULT_MS = 7 * DAY_MS
DEDUP_KEEP_MAX_MS = YEAR_MS
# A value that WriteKeys stores goes through the log of every node, as a result does.
KEY_VALUE_MAX_BYTES = RESULT_MAX_BYTES
# These bound an error's class and its base classes. Deep hierarchies have about ten.
ERROR_CLASS_MAX_LENGTH = 200
ERROR_CLASSES_MAX_COUNT = 16
NON_RETRYABLE_MAX_COUNT = 32
# Retries for longer than a year amount to no limit.
MAX_ELAPSED_MAX_MS = YEAR_MS

# The occurrences that may wait in a job's overlap queue. A longer queue indicates an outage, not a delay.
OVERLAP_QUEUE_DEFAULT = 100
OVERLAP_LIMIT_MAX = 1_000
# An occurrence counts as missed only if it fires later than this. The margin allows for a busy node, and exceeds the
# steps in which the replicated clock advances.
MISSED_AFTER_MS = SECOND_MS
# The catch-up policy NONE skips missed occurrences, but still runs one that is at most this late and was not missed
# during a pause. This keeps a leader election from skipping runs.
CATCH_UP_NONE_WINDOW_MS = MINUTE_MS
# At most this many of a job's latest missed occurrences run: a week at one per minute. A tick table keeps as many past
# ticks if a paused job may need them to catch up.
CATCH_UP_MAX = 10_000
CATCH_UP_WINDOW_MAX_MS = 10 * YEAR_MS
CATCH_UP_INTERVAL_MAX_MS = DAY_MS
# A start that is more than a month late is of no use for its occurrence.
START_DEADLINE_MAX_MS = 30 * DAY_MS

PAGE_SIZE_DEFAULT = 100
PAGE_SIZE_MAX = 1_000
# The page tokens that nodes issue are far shorter.
PAGE_TOKEN_MAX_LENGTH = 1_024
REPLAY_MAX_EXECUTIONS = 1_000

# A worker with more slots counts as having this many.
SESSION_SLOTS_MAX = 1_000_000
SESSION_QUEUES_MAX = 64
SESSION_HANDLERS_MAX = 10_000
NODE_ID_MAX = 65_535

# The most rate and concurrency limits in a cluster. It is small enough to keep all limits in memory.
LIMITS_MAX = 10_000
CONCURRENCY_MAX = 1_000_000
RATE_PER_S_MIN = 0.001
RATE_PER_S_MAX = 1_000_000
BURST_MAX = 1_000_000
# The limit that is put for this tenant is the default of all named tenants.
DEFAULT_LIMIT_TENANT = "*"
# The name of the handler limit that gives every handler a circuit breaker.
ALL_HANDLERS = "*"
# A tenant's share of the slot time is in proportion to its weight. A larger one would keep others waiting too long.
WEIGHT_MAX = 100
# The store uses a concurrency key and its namespace in a key of at most 510 bytes, and a character may take four.
CONCURRENCY_KEY_MAX_LENGTH = 100
JOB_KEY_MAX_LENGTH = 200
# How long a cancelled or timed-out handler that does not stop keeps its place in limits and keys.
STOP_WAIT_MAX_MS = 600_000
MAX_DELAY_MAX_MS = 10 * YEAR_MS
# A search for a job's unfinished executions scans at most this many of its newest executions.
HISTORY_SEARCH_MAX = 1_000

# The children and the spawns of one execution. Each check of a wait reads the counts of its spawns.
CHILDREN_MAX = 2_000_000
SPAWNS_MAX = 1_000
# A job has at most this many ancestors. This also stops a handler that spawns itself without end.
CHILD_DEPTH_MAX = 10
SPAWN_KEY_MAX_LENGTH = 200
# The jobs of one page of a spawn are created in one step.
SPAWN_PAGE_MAX_JOBS = 1_000
SPAWN_PAGE_MAX_BYTES = 1024 * 1024
WAIT_TIMEOUT_MAX_MS = YEAR_MS
# Only under a lease without a journal.
TIMED_OUT_WAITS_MAX = 1_000
JOURNAL_MAX_ENTRIES = 1_000_000
# The results, errors and signals in a journal. Every wake reads them all.
JOURNAL_MAX_BYTES = 256 * 1024 * 1024
CLEANUPS_MAX = 1_000
CLEANUP_NAME_MAX_LENGTH = 150
# How far from the end of its journal a replay can begin. It forgets those entries in one command.
REPLAY_FROM_MAX_ENTRIES = 5_000
REPLAY_FROM_MAX_BYTES = 64 << 20
# The replays of one flow that start afresh.
STARTS_AFRESH_MAX = 100
JOURNAL_WARNING_MAX_LENGTH = 1_000
PATCH_NAME_MAX_LENGTH = 150
SLEEP_NAME_MAX_LENGTH = 150
STEP_RESULT_MAX_BYTES = 1024 * 1024
STEP_ERROR_DETAILS_MAX_BYTES = 16 * 1024
# The steps, and the spawns, that one AmendJournal names.
UNHANDLED_AT_ONCE = 1_000
SIGNALS_MAX = 100
SIGNAL_NAME_MAX_LENGTH = 200
SIGNAL_MAX_BYTES = 64 * 1024
# The values that wait for one signal's name.
QUEUED_SIGNALS_MAX = 100_000
QUEUED_SIGNALS_MAX_BYTES = 64 * 1024 * 1024


def completion_max_bytes(*, is_step: bool) -> int:
    """Returns the limit for the result with which a dedup key or a step is completed."""
    return STEP_RESULT_MAX_BYTES if is_step else SMALL_RESULT_MAX_BYTES
