"""Defines levels: the replicated version number that selects a cluster's behaviour and stored formats.

During a rolling upgrade, replicas of two releases stay identical because both follow the level in the replicated state,
not their own release. A change to replicated behaviour, the log, stored rows or messages between nodes takes effect
only once the cluster has reached the level that introduces it.
"""

from dataclasses import dataclass, replace

from raftsched.model.errors import NodeTooOld

LEVEL_1 = 1
LEVEL_2 = 2
LEVEL_3 = 3
LEVEL_4 = 4
LEVEL_5 = 5
LEVEL_6 = 6
LEVEL_7 = 7
LEVEL_8 = 8
LEVEL_9 = 9

# The first release that supports each level.
RELEASE_OF_LEVEL = {
    LEVEL_1: "0.1.0",
    LEVEL_2: "0.2.0",
    LEVEL_3: "0.3.0",
    LEVEL_4: "0.4.0",
    LEVEL_5: "0.5.0",
    LEVEL_6: "0.6.0",
    LEVEL_7: "0.7.0",
    LEVEL_8: "1.0.0",
    LEVEL_9: "2.0.0",
}

# The range of levels that this release supports.
LOWEST = LEVEL_8
HIGHEST = LEVEL_9
# The level of an empty store, at which every log begins.
FIRST = LEVEL_1

# What differs between the levels: a name, the first level that has it, and what holds from that level on. Other modules
# compare a level only with these names, as in `context.level >= levels.JOB_KEYS`.

ALERTS = 2  # Alert rules and channels exist, and the nodes raise alerts.
APPLY = 2  # `apply` and `ensure` exist.
AUDIT_TRAIL = 2  # Changes are recorded in the audit trail.
BATCHED_DEDUP_KEYS = 2  # One command claims and completes many dedup keys.
BATCHED_NOTIFICATIONS = 2  # Downstream jobs learn of many successes at once.
BULK_ACTIONS = 2  # Bulk actions exist.
CHANGE_FEED = 2  # Changes are recorded as events.
CLAMPED_RUN_TIMES = 2  # The times that a worker reports are clamped to its lease.
CLOCK_REWIND = 2  # The replicated clock can be set back.
DELAYS = 2  # Every node understands a job's delay, and the store records that the job had one.
DRAINING_SESSIONS = 2  # A session records that its worker is draining.
EXECUTION_INDEX = 2  # Executions are indexed for searches.
FAILURE_BLOCKS = 2  # A Fail command groups the failures of one lease.
HANDLER_ROUTING = 2  # An execution goes only to a worker that has its job's current handler.
LEADER_START_TIME = 2  # The store records when the latest leader started.
ORDERED_DEDUP_KEYS = 2  # Dedup keys are stored by their text, not by its hash.
PACKED_CREATES = 2  # A CreateJobs command can carry its jobs as packed columns.
PEER_HEALTH = 2  # Nodes report their health and HTTP address to each other.
PINNED_NAMES = 2  # A request id remembers which job a name referred to.
QUEUE_PAUSES = 2  # Queues can be paused.
READY_TIMES = 2  # The ready queue stores when an execution became ready.
RELAYED_CANCELS = 2  # A cancellation reaches a running handler through any node.
SILENT_WORKER_TIMEOUTS = 2  # A run timeout that rules out a retry waits for the worker's next heartbeat.
SORTED_DUE_ROWS = 2  # Fired jobs return to the due index in the order of their ids.
STORED_COUNTS = 2  # The counts of paused jobs and dead letters are stored.
SUSPECTS = 2  # Executions that may have crashed their worker run in isolation.
SWEEP = 2  # Unused names, profiles and schedules are removed, and their ids are freed.
TRACES = 2  # Jobs and executions keep their caller's trace context.
VERIFICATION_TIME = 2  # The store records when the latest verification began.
WORKFLOW_CHANGES = 2  # A whole workflow can be triggered, paused, resumed and cancelled.

ALERT_DETAILS = 3  # An alert names its workflow step, and says why it ended.
AUDIT_SUBJECTS = 3  # Audit records are also indexed by name, namespace and replaced job.
BACKFILLS_END_WITH_JOB = 3  # Cancelling a job, or removing its schedule, cancels its backfills.
BLOCKED_EVENTS = 3  # A job that becomes BLOCKED again has an event.
BOUNDED_INSTANCE_SCANS = 3  # The instances of a downstream job are visited in slices.
BULK_CANCEL_OF_DUE_JOBS = 3  # A bulk cancel of executions includes due jobs that have not fired.
BULK_STEP_FILTERS = 3  # Bulk actions accept the filters `recurring` and `search_steps`.
CANCELLED_REPLAYS_IGNORED = 3  # A cancelled replay does not replace the upstream's earlier outcome.
CHANNEL_HEALTH = 3  # An alert channel has a health, which can defer or stop its deliveries.
CHANNEL_SECRET_FILES = 3  # An alert channel can read its secret from a file.
DECLARED_UPSTREAMS = 3  # `apply` remembers the names of upstreams, and the outcomes of removed ones.
ENDED_SCHEDULES = 3  # `apply` accepts a schedule that has no further ticks.
FAILURE_ALERTS_PER_JOB = 3  # The end of a failure alert depends on the job's other dead letters too.
GRANTS = 3  # Grants and the access mode exist.
INSTANCES_SET_ASIDE = 3  # An old instance that may still run is set aside, not dropped.
NAME_HISTORY = 3  # The history of a name includes the jobs and workflows that had it before.
NAMESPACE_SESSIONS = 3  # A session can belong to a namespace, and then reports only on its own leases.
NOTES = 3  # The output and progress of handlers are stored.
OLDEST_RUN_FIRST = 3  # Rules visit a job's unfinished executions from the oldest to the newest.
ON_TIME_TICKS_AFTER_PAUSE = 3  # A tick that was due during a pause runs if it is still on time.
ONE_OFF_SUCCESSES_FIRST = 3  # Downstream jobs learn of one-off successes before recurring ones.
OWN_PAYLOAD_TYPES = 3  # An execution's own payload has its own content type and origin.
PAUSES_OF_IDLE_JOBS = 3  # UPSTREAM_FAILED and COMPLETED jobs can be paused.
PENDING_UPSTREAM_OUTCOMES = 3  # An instance waits for an upstream's outcome that is still being propagated.
QUEUE_HISTORY = 3  # The outcomes and timings of each queue are stored by time.
RESULTS_KEPT_FOR_READERS = 3  # Retention keeps a result until the downstream jobs have read it.
RETIREMENT = 3  # A replaced job finishes its runs, and their outcomes reach its downstream jobs.
RETRY_NOW = 3  # A waiting retry can be started at once.
SHARED_WITHIN_TENANT = 3  # A queue counts as shared even if its lanes have the same tenant.
SKIPS_REACH_DOWNSTREAMS = 3  # Downstream jobs learn of the ticks that an upstream skipped.
SKIPS_WHILE_AWAITING_TICKS = 3  # A job that is stopped while it awaits ticks records the passed ones as skipped.
SUPPRESSION = 3  # Jobs that an `apply` or a bulk action is about to end start no further runs.

AUDITED_PAUSE_MIGRATION = 4  # The migration of paused workflows checks the audit trail.
BATCHED_PRUNING = 4  # Pruning cancels the unstarted executions of all its jobs at once.
CHILDREN = 4  # Child jobs, waits and signals exist.
CREDENTIAL_ALARMS = 4  # Unusable credentials and expiring grants raise alarms.
DEDUP_WHILE_UNFINISHED = 4  # A dedup key can be kept for as long as its occurrence is unfinished.
DEFAULT_TENANT_LIMIT = 4  # The limit for the tenant `*` is the default for every tenant.
ERROR_STEPS = 4  # The dependency rule ANY_FAILED exists.
EXECUTION_BLOCKS = 4  # Commands work on batches of executions, and append them to the store.
EXPIRY_INDEX = 4  # Retention finds expired rows through the expiry index.
FULL_HISTORY_SEARCH = 4  # Cancels and retirements search a job's whole history, in slices.
GRANT_LIFECYCLE = 4  # Grants can be replaced, expired ones make room, and revoked tokens are remembered.
INTERRUPTED_ATTEMPTS = 4  # An attempt that a stopping worker releases counts as interrupted, not snoozed.
JOB_KEYS = 4  # Jobs can have a key that makes them unique.
KEY_RATE_LIMITS = 4  # A concurrency key can have a rate limit.
LAST_ADMIN_GUARD = 4  # The state machine, not the serving node, protects the last admin.
OUTAGE_LOOKBACK = 4  # After an outage, a tick table omits the ticks that no job needs.
READY_BLOCKS = 4  # The ready queue is stored as appended ready blocks.
RELEASE_AT_CLOSE = 4  # A session that closes cleanly releases its unstarted executions.
REPLAYS_KEEP_PROGRESS = 4  # A replay can continue from the dead letter's last progress.
REPORT_GRACE = 4  # A run timeout waits briefly for a late report.
RESULT_ENCODINGS = 4  # A result's encoding is stored.
SESSION_RESTRICTION = 4  # An open session can be restricted to a namespace.
SPLIT_PROFILES = 4  # A profile is stored as three ids, and can be interned ahead of its create.
STEP_SUCCESSORS = 4  # Every replaced workflow step is linked to its successor, for as long as that exists.
TRIM_AT_RESTAMP = 4  # Replacing a schedule's ticks also trims its tick table.

APPLICATION_ROLE = 5  # A grant can have the role `application`, which a node of 0.4.0 would take for an admin.
BATCHED_DELETES = 5  # A bulk delete removes the executions of many jobs at once.
BORROWED_PLACES = 5  # A parent can exceed a concurrency limit under which its own descendant runs.
BROADCASTS = 5  # Nodes forward broadcasts to each other.
BULK_CONTENT_FILTERS = 5  # Bulk actions accept the filters `text`, `payload_contains` and `key`.
CREATE_MANY = 5  # The single creates of a round share one command.
JOURNALS = 5  # An execution's steps, spawns and waits are recorded in its journal.
KEY_HOLDERS = 5  # A cancelled handler keeps its keys until it stops, and a job key covers all descendants.
KEY_PUTS_AND_READS = 5  # A dedup key can be stored and read without a lease.
LARGE_VALUES = 5  # Payloads and results may have 4 MiB, and sessions say whether they accept such payloads.
LASTING_FAILURES = 5  # An upstream that has failed still counts as failed after it is cancelled.
LEASE_MANY = 5  # One command leases executions to many workers.
OUTDATED_DEAD_LETTERS = 5  # A bulk replay skips a dead letter if its job key has had a newer job.
MISSED_DEADLINES_FAIL = 5  # An error step counts an upstream's missed start deadline as a failure.
OVERLOAD_GRACE = 5  # Run timeouts and sessions are extended while nodes are behind.
READ_BUDGETS = 5  # A command's budget counts the bytes of the large values that it reads.
REUSED_IDS = 5  # The ids of profiles, names and schedules wrap around, instead of running out.
SESSION_QUEUE_CHANGES = 5  # The queues of an open session can be replaced.
SIZE_BUDGET = 5  # The oldest successes are evicted while the state exceeds its size budget.
START_RECORDS = 5  # One claim can complete a dedup key, which is then kept until its execution ends.
START_TIME_PER_LEASE = 5  # Each lease block in a Started command has its own time.
STORAGE_ALARMS = 5  # The disk forecast and an unmet size budget raise alarms.
REPACKING = 5  # Large results and errors lie apart from their execution blocks, and small blocks are merged.
TIMELY_COMPACTION = 5  # The records of deleted executions leave the store by a deadline, whatever the backlog.
TASK_SCHEDULES = 5  # The cluster decides from its workers' sessions which task schedules are live.
SINGLE_PASS_SNAPSHOTS = 5  # A node that can run this level accepts a snapshot whose size and hash come last.
OUTLIER_EJECTION = 6  # A worker that fails what others succeed at gets only probes.
MERGED_COMMANDS = 6  # The like commands of one entry are applied as one.
BULK_ARGUMENT_FILTER = 6  # Bulk actions accept the filter `arguments`.
HIDDEN_SEARCH_TEXTS = 6  # Audit records and ended bulk actions do not keep the texts that were searched for.
CHECKSUMS = 6  # Every stored row has a checksum.
CIRCUITS = 6  # Failing handlers are paced, and a limit can have a circuit breaker.
FIRING_CREATES = 6  # A create fires its due one-offs itself, without storing them in the due index.
BUFFERED_BOOKKEEPING = 6  # The change feed's size and the outcomes of queues are written once for each commit.
DORMANT_SCHEDULES = 6  # A task's schedule is paused, not cancelled, while no running worker has it.
ID_GAPS = 6  # The ids of bulk actions, and etags, differ from those that a restore has lost.
HOST_ROLE = 6  # A grant can have the role `host`.
PLACEMENT = 6  # The cluster knows its workers' slots, and leases to the workers with the most room.
TOMBSTONES = 6  # A removed success leaves a tombstone, and a repeated trigger needs no job.
STAGED_EVICTION = 6  # Eviction takes large values first, and jobs with a retention of their own last.
FAIR_SHARES = 6  # Leases divide slot time instead of starts, and the executions of a concurrency key start in order.
DEFERRED_TIMERS = 6  # Backfills and run timeouts wait while full disks suspend work.
RELEASED_REQUEST_IDS = 6  # A generated request id is removed soon after its client has confirmed the response.

ORPHANS_OVERLAP = 6  # An overlap policy counts a run until the children of its failed parents have ended.
REPLAYS_KEEP_PLACE = 6  # A send waits behind a replay that continues earlier work, instead of being merged into it.
SIGNALS_PER_RUN = 6  # A signal belongs to one run of its job, and a strict handler cannot wait for it again.

HEALTHY_RUNS = 6  # A lost lease does not count against an execution that has made progress or run for long.
PROVEN_TIMEOUTS = 6  # Run timeouts and `max_elapsed` apply only to attempts that are known to have begun.
STOPPING_HANDLERS = 6  # A cancelled or timed-out handler keeps its place in all limits and keys until it stops.
DEFERRED_OVERLAP = 6  # Under an overlap policy, replays run in turn, and every start waits for stopping handlers.

FAILURES_BY_TASK = 6  # A failure group has one task, and its pattern omits quoted strings, paths and host names.
HANDLER_HISTORY = 6  # The outcomes, waits and run times of each handler are stored by time.
AT_MOST_ONCE = 6  # A job can ask that each attempt starts at most once, and a session stays open for such runs.
FIFO_JOBS = 6  # Jobs can ask to start in the order in which they came due, across handlers.
KEY_VALUES = 6  # Dedup keys have versions and large or final values, can be deleted, and can join sets.
START_CLAIMS = 6  # A worker can claim starts on its stream, give its runs a grace time, and cancel by a report.
REMEMBERED_APPLIES = 6  # An apply's request id can be stored although the apply has changed nothing.
TICKS_OUTLAST_PRUNES = 6  # A job does not repeat a tick that a pruned job of its name has fired early.
BATCHED_CATCH_UP = 6  # Jobs that run all their missed ticks fire in batches while they are behind.
LIVE_OUTPUT = 6  # An attempt keeps checkpoints and both ends of its output, and nodes relay requests for live output.

STREAKS = 7  # Streaks of failures pace handlers, open circuit breakers and eject workers, and an operator can end that.
BATCHED_LATE_TICKS = 7  # A late job fires in a batch under any catch-up settings, unless it skips a range of ticks.
BATCHED_START_DEADLINES = 7  # Ticks past their start deadline are skipped as one range, and executions as one batch.
NAMED_SCHEDULES = 7  # Named schedules are saved and removed by name, and a resume skips their missed ticks.
REPORTED_WAITS = 7  # Nodes report whether calls wait for results, so that successes can otherwise share a later round.
RECORDED_ANSWERS = 7  # A call that has changed nothing is remembered, so that its late copies change nothing either.
STALLED_WORKERS = 7  # A session records that its worker's reports do not get through.
HANDOVERS = 7  # An execution whose retry is another job stays FAILED until that retry is due.
WARNINGS = 7  # A command that succeeds but writes to standard error raises an alert.
GROUPS_BY_LINE = 7  # The failures of imported crontab lines are grouped by command, and silent ones are minor.
HOST_ALARMS = 7  # A host without a worker keeps its alarm, which a leader of an earlier release would resolve.
STALE_RUNS_GIVE_WAY = 7  # A tick is not skipped for a waiting run that is about to miss its start deadline.
SHARED_RESULTS = 7  # A result that repeats the end of its attempt's output is stored as a pointer into it.
CONDITIONAL_PUTS = 7  # A put can depend on its key's version.
ZONED_INTERVALS = 7  # A cron schedule may be `@every` with whole days and a time zone.
SHORTER_POINTER_LOG = 7  # Changed pointers that a checkpoint takes in the same command are not written to the log.

REPEATED_ALERTS = 8  # A command's open alert is repeated for a new line of text, and otherwise after 20 hours.
SLOW_LINES = 8  # A crontab line's alert about overlaps stays open while the line keeps skipping ticks.
GROUPS_BY_PAYLOAD = 8  # Crontab lines share a failure group only with the same user, variables and input.
MINOR_GUARDS = 8  # Only a line that begins with `test` or `[` has minor failures.
COUNTED_COURSES = 8  # An edit of a named schedule keeps its count of runs for `max_runs`.
DATES_IN_ORDER = 8  # A named schedule's new date replaces the old date's retries, and runs if it follows the last run.
DISCARDS_BEYOND_GAPS = 8  # A removed schedule's dead letters are discarded even if retention has removed its last run.
REPLAYS_FROM_ENTRY = 8  # A replay can begin at a step or a wait, and forgets the journal from there on.
RUNS_FOLLOW_SCHEDULES = 8  # The waiting executions of a named schedule move to its new queue.
FINISHED_SLEEPS = 8  # A sleep that is over is DONE in the journal, so that a replay does not sleep again.
STEPS_RETRIED_NOW = 8  # A retry on request also ends the pause before a step's next try.
LARGE_STEPS = 8  # A step's result may have 1 MiB.

LIVING_CIRCUITS = 9  # A parent that fails after its worker has left counts against no worker.


def require(needed: int, current: int, *, field: str) -> None:
    """Raises NodeTooOld for a request field that needs a level above the cluster's."""
    if current < needed:
        release = RELEASE_OF_LEVEL[needed]
        message = f"needs level {needed}: raftsched {release} or later on every node, and no [upgrade] hold = true"
        raise NodeTooOld(message, field=field, release=release)


@dataclass(frozen=True, slots=True)
class Release:
    """The software that a node runs: its version, and the range of levels that it supports."""

    name: str
    lowest: int = LOWEST
    highest: int = HIGHEST
    # True if the node's setting `upgrade_hold` pins the cluster's level, so that it does not rise.
    pins_level: bool = False

    def at_level(self, level: int) -> "Release":
        """Returns the release without the levels below `level`, which the node's state has reached.

        A level never falls, so the node can no longer run those.
        """
        return replace(self, lowest=max(self.lowest, level))

    def is_compatible_with(self, other: "Release") -> bool:
        """Whether the two releases support a common level. Two nodes connect only if they do."""
        return self.lowest <= other.highest and other.lowest <= self.highest

    def __str__(self) -> str:
        supported = f"level {self.lowest}" if self.lowest == self.highest else f"levels {self.lowest} to {self.highest}"
        return f"{self.name} ({supported})"
