"""The JobService methods for named schedules; store/jobs/schedule_records.py says what those are.

* `edits` validates a request, and `commands` builds the command for its edits.
* `submitting` brings edits into the log. Concurrent single changes share a command.
* `listing` reads a task's schedules, and `refreshing` compares them with the task's settings.
* `stored_requests` translates the Apply requests by which old outbox rows change a named schedule.
"""
