"""Pure functions and values that the state machine, the API and the command line share. Nothing here uses the store.

* Cron syntax: `cron`, `cron_input`, `cron_dialects`.
* The ticks of a schedule, which are the instants at which it fires: `schedule` and `tick_search`, with `zones`,
  `calendars` and `jitter`.
* Job settings and bounds on input: `job_settings`, `limits`. Errors with their gRPC status: `errors`.
* The state diagram of an execution: `transitions`. Backoff: `retry`. Dependency rules and cycle detection: `dag`.
* Isolation of an execution that crashes workers: `suspicion`. Thresholds for free disk space: `disk_capacity`.
* Which lost leases count against an execution: `losses`. The numbers by which circuits open: `circuit_settings`.
* The version gate for rolling upgrades: `levels`. Roles and grants: `grants`.
"""
