"""Turns due jobs into executions.

* `fire_singly` is the reference path, and fires one job at a time with all of its policies.
* `fire_plan` is the fast path. It decides about all due jobs as arrays, and selects those that must fire singly.
* `backfills` stores backfills, and `backfill_slices` runs them.
"""
