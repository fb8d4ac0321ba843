"""Commands: each file checks and applies one, or a few that belong together. `table.py` lists them by level.

`deadlines` ends sessions and run timeouts, `settle` and `fail` decide whether a report is stale, and `retention`
removes old executions. `sweep` removes unused profiles, and `walks` acts on each job of a workflow.
"""
