"""A node's gRPC services and HTTP port: they check requests, submit commands and read answers.

`run.py` starts and stops a node, and `credential_reload.py` renews its TLS. `core_gate.py` is every service's way to the core
thread: it decides how long a read waits, and refuses new work on full disks.
"""
