"""Read-only queries on one view (a consistent snapshot) of the store. They import no command or rule.

The API's services and the leader's background loops call them. Most only look up rows. A few make decisions:
`workflow_runs` derives the state of a workflow's run, `wait_reasons` explains why a job does not start, `overdue`
evaluates time-based alert rules, and `bulk_search` finds the items of a bulk action.
"""
