"""One node: `engine.py` composes Raft, the state machine and the pumps, and `core.py` runs it on a thread.

* Settings and the data directory: `config`, `http_settings`, `auth_settings`, `identity`, `repair`, `restore`.
* Health: `readiness`, `status_warnings`, `live_peers`. Damage: `divergence`, `verification`, `verify_timer`.
* The cluster's time: `cluster_clock`; `clock_keeper` sets it back. The rise of the level: `upgrade`.
* Full disks: `disk_watch` decides when new work is refused, and `disk_relief` finds the way out.
"""
