"""Removes old executions and jobs, for `commands/retention.py` and the delete commands.

`max_executions` finds the cutoff for jobs that keep a fixed number of executions. `removal` deletes the rows.
"""
