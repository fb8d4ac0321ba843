"""Pumps that turn time, credit and calls into commands. A pump may be late, repeat itself or die.

* The time to fire: `fire_loop`; past a backlog, `fire_ahead`. The node that fires a shard: `shards`.
* The size and time of leases: `lease_loop`, `lease_pace`. Workers' messages: `worker_stream`, `worker_messages`.
* The leader's chores: `leader_duties` (deadlines), `tick_loop` (cron ticks), `reclaim_loop`, `sweep_loop`, `bulk_loop`.
"""
