"""Turns due jobs into executions.

* `fire_singly` is the reference path, and fires one job at a time with all of its policies.
* `fire_batch` is the fast path. `batch_policies` selects jobs for it, and `fire_order` orders their execution ids.
* `backfills` stores backfills, and `backfill_steps` runs them. `overdue_runs` fires jobs on behalf of bulk actions.
"""
