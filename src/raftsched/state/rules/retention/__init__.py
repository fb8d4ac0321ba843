"""Removes old executions and jobs, for `commands/retention.py` and the delete commands.

* `expired_executions` and `expired_jobs` decide what goes, by the rules in `ages`. `removal` deletes the rows.
* `candidates` has a command's executions as arrays, and says which of them need no look at their rows.
* `eviction` decides which successes go early, for the size budget. `open_workflows` and `recoveries` keep some.
* `ordered_removal` keeps a job's history searchable while executions leave it.
* `kept_children` keeps the children that a parent still needs.
* `max_executions` finds the cutoff for jobs that keep a fixed number of executions.
* `reindexing` fills the expiry index from the store.
* `old_events` limits the age of the change feed and of the resolved alerts.
"""
