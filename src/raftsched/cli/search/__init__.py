"""The filter options for jobs and executions, and the `list` commands. `bulk/` uses the same filters."""
