"""Compares raftsched with other job queues, on the same machine and with the same workload.

In this package, a "peer" is one of those other systems, and not a Raft peer.
"""
