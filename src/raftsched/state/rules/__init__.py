"""Rules that several commands share. They change the store through the ApplyContext, and import no command.

Each part imports only the parts below it, which tests/unit/test_house.py checks against this list:

* `audit`: the audit trail.
* `search_texts`: removing the texts that callers have searched for.
* `requests`: idempotency keys and request ids.
* `children`: spawning child jobs, and waiting for them or for signals.
* `alerts`: raising and resolving alerts.
* `retention`: deleting executions and jobs.
* `replacement`: replacing and pruning jobs and workflows.
* `stopping`: pausing a job, cancelling it, or ending its schedule.
* `firing`: turning due jobs and backfills into executions.
* `job_keys`: merging creates that have the same job key, and running its jobs one at a time.
* `creation`: validating and writing new jobs.
* `dependencies`: starting jobs when their upstreams finish.
* `occurrences`: catch-up, overlap, start deadlines and skips.
* `circuits`: pacing failing handlers, opening circuit breakers, and ejecting broken workers.
* `executions`: leases, attempts, retries and dead letters.
* `jobs`: lookups, and records that many rules read.
* `due_index`: the index of waiting jobs and retries.
* `metrics`: counters and queue history.
* `expiry`: the index of what retention must examine, and when.
* `traces`: trace context.
* `key_sets`: sets of values, with their completion and expiry.
* `timed_keys`: expiry of idempotency and dedup keys.
* `row_budget`: the bound on one command's work.

An event reaches a higher part in one of two ways. One is the listeners of `executions/completions.py`. The other is an
item in the dependency work queue (`context.graph`): a stored FIFO of deferred work, such as notifying a job's
downstreams, of which each log entry processes a bounded part.
"""
