"""Raft consensus, built around the pysyncobj library.

`replica.py` composes the parts and is the place to start. docs/consensus.md lists the rules, and the guards that
correct the library. Unless a class says otherwise, it is used only on the core thread: the one thread of a node that
runs Raft and writes the state.

* Elections and commits: `consensus`, `guards`, `elections`, `leadership_transfer`, `replication`, `progress`.
* Which commands share an entry: `command_queue`, `gathering`, `forwarding`.
* Durability: `log`; `wire` defers messages until the log is flushed; `state_commits` schedules the state's commits.
* Linearizable reads (ReadIndex): `reads`, `read_rounds`.
* Members and learners: `membership`, `membership_changes`, `roster`.
* A node with an empty disk: `bootstrap` (start a cluster, or join one) and `recovery` (rejoin safely).
* Snapshots and log compaction: `snapshots`, `snapshot_sender`, `snapshot_receiver`.
* Connections between nodes: `tcp_peers`, `peer_connection`, `peer_handshake`, `peer_auth`, `mtu_probe`.
"""
