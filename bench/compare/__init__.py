"""Installs and runs the servers and packages of the systems that raftsched is compared with.

In the benchmarks, a "peer" is one of those other systems, and not a Raft peer.
"""
