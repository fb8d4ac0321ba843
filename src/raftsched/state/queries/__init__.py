"""Reads of one view of the store. They change nothing, and import no command or rule.

`workflow_runs` decides the state of a workflow's run, `waiting` the reason shown for a waiting job, `overdue` the
breaches that time causes, and `bulk_search` the items of a bulk action.
"""
