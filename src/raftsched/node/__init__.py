"""One server process of the cluster, below its API.

`engine.py` composes Raft, the state machine and the background loops, and `core.py` runs the engine on the core thread:
the one thread that runs Raft and writes the state.

* Settings: `config`, `http_settings`, `auth_settings`, `credentials/`.
* The data directory: `identity`, `repair`, `restore`.
* Health: `readiness`, `status_warnings`, `own_ports`, `vitals`, `alerts/`. Reports between nodes: `reports`.
* Corruption: `divergence`, `verification`, `corruption_note`.
* Clocks: `cluster_clock` checks this machine's clock, and `clock_rewind` sets the replicated clock back.
* Rolling upgrades: `upgrade`.
* Full disks: `disk_watch` decides when work is refused or suspended, and `disk_gate` which reports still fit.
  `disk_relief` frees and reserves space, and `start_room` frees it before a start.
"""
