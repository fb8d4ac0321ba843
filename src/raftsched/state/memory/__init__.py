"""Views that a machine keeps in memory. Each is derived from the store alone.

* The order of leasing, by priority, tenant and lane: `turns`, among the executions in `ready` and `lanes`.
* Concurrency and rate limits: `limits`. The handlers that a worker is leased: `worker_groups`. Poison jobs: `suspects`.
* The next ticks of schedules: `ticks`. The changes that the feed keeps: `feed`. A queue's figures: `queues`.
* The grants and the access mode, which `api/access/` reads: `access`.
"""
