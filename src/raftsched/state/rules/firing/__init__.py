"""Turns due jobs into executions.

* `fire_singly` is the reference path, and fires one job at a time with all of its policies.
* `fire_batch` is the fast path, and selects the jobs that may take it. `fire_order` orders their execution ids.
* `backfills` stores backfills, and `backfill_steps` runs them.
"""
