"""Moves an execution from its lease to its completion: attempts, failures, retries and cancellation.

* `lease_blocks` stores which session has leased which executions. `own_leases` checks a worker's reports against that.
* `batch_failures` chooses between a retry and a dead letter, by the rules in `failures`. `retries` ends a backoff.
* `revoke` cancels an execution in any state. Every terminal transition is reported through `completions`.
* `unfinished` finds a job's executions that are in flight. `gaps` keeps a job's history linked across deletions.
* `standings` records which unsuccessful run counts against a recurring job.
* `at_most_once` decides whether a lost attempt may have begun. `stopping_handlers` covers those that outlast a lease.
"""
