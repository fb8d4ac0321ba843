"""`raftsched execution`, `dead-letter` and `failures`: the commands that inspect, retry and cancel executions.

The `list` subcommands take filters, and are in `search/`.
"""
