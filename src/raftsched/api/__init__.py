"""A node's gRPC services and HTTP port, which validate requests, submit commands to Raft and read the state.

`run.py` starts and stops a node, `server.py` builds its gRPC server, and `credential_reload.py` reloads its TLS
certificates. Each subpackage holds one group of services. All services reach the core thread, which runs Raft and the
state machine, through `core_gate.py`.

Every call, also over HTTP, passes `calls/interceptor.py`. There `calls/large_responses.py` bounds the memory of the
responses to reads.
"""
