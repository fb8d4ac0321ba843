"""Pure functions and values, without storage.

* The ticks of a schedule: `cron`, `cron_dialects`; with clock changes and calendars, `instants` and `zones`; `jitter`.
* Job settings and limits on input: `job_settings`, `limits`. Errors with their gRPC status: `errors`.
* Allowed changes of state: `transitions`. Backoff: `retry`. Dependency rules and cycles: `dag`.
* The blame for a worker's crash: `suspicion`. Enough room on a disk: `disk_room`. Release levels: `levels`.
* The roles that a role contains, and a grant's queues and expiry: `grants`.
"""
