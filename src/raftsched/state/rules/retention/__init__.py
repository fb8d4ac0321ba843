"""Helps `commands/retention.py` and the delete commands to remove old executions and jobs.

`max_executions` finds the cutoff for jobs that keep a fixed number of executions. `removal` deletes the rows.
"""
