"""In-memory views of the replicated state, for data that commands need too often to read it from the store.

Each view is rebuilt from the store when a node starts, and commands update it together with the store, on the core
thread. The views for leasing are in `state/scheduler/`.

* Interned settings, schedules and names: `catalog`. The marks of the sweep that removes unused ones: `sweep_marks`.
  The catalog writes through `interning`, and reads through `profile_cache`: one of `profiles`, or `profile_columns`.
* The coming ticks of cron schedules: `ticks`. The tick tables that are out of date: `tick_versions`.
* The log of events that clients can follow: `feed`. Rejected commands: `refusals`.
* The queued work that follows from job dependencies, such as notifying downstreams: `dependency_queue`.
* Alert rules and open alerts: `alerts`. Grants and the access mode, which `api/access/` reads: `access`.

`job_metrics` is the exception: it has the statistics of one node, which no decision reads.
`ended_executions`, `job_history` and `schedule_interning` hold no state; they are helpers that several rules share.
"""
