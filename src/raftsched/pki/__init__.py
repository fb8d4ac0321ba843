"""Reads and tests TLS files, for nodes and clients alike. It imports nothing else of raftsched.

`pem.py` normalizes the files, so that gRPC and Python's `ssl` get the same content. `handshake.py` tests that content
in a TLS handshake in memory.
"""
