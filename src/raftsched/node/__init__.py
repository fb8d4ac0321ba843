"""One server process of the cluster, below its API.

`engine.py` composes Raft, the state machine and the background loops, and `core.py` runs the engine on the core thread:
the one thread that runs Raft and writes the state.

* Settings: `config`, `http_settings`, `auth_settings`, `credentials/`.
* The data directory: `identity`, `repair`, `restore`, `salvage`, `erasure`.
* Health: `readiness`, `status_warnings`, `own_ports`, `vitals`, `alerts/`. Reports between nodes: `reports`.
* Corruption: `divergence`, `verification`, `corruption_note`.
* Clocks: `cluster_clock` checks this machine's clock, and `clock_rewind` sets the replicated clock back.
* Rolling upgrades: `upgrade`. Packet loss between nodes, and when a leader steps down for it: `links`.
* Full disks: `disk_watch` decides when work is refused or suspended, and `disk_gate` which reports still fit.
  `disk_relief` frees and reserves space, and `start_room` frees it before a start.

Background threads do blocking work for the core thread, and decide nothing. One flushes the log, though followers and
lone nodes use it only when flushes are slow. Others generate and receive snapshots, read all data for a verification,
search payloads for bulk actions, and authenticate new connections between nodes. The state machine's watchers of
grants and of results wake the event loop directly, without `Core.call_on_loop`. `foreground` tells long reads
when to yield to jobs.
"""
