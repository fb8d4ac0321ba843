"""Consensus around pysyncobj. `replica.py` composes the parts, and docs/consensus.md gives the rules.

* The leader and commits: `consensus`, `guards`, `elections`, `handover`. A node with a new disk: `recovery`.
* Durability: `log`; `wire` holds messages back until the flush; `state_commits` times the commits of the state.
* Linearizable reads: `reads`, `read_rounds`. Members and learners: `membership`, `membership_changes`, `roster`.
* The peer port, and the nodes that may connect: `peer_connection`, `peer_proofs`, `tcp_peers`.
* The choice between founding a cluster and joining one: `founding`.
"""
