"""The way to the nodes: addresses, connections, retries, event loops, and nodes of earlier releases.

`tls.py` and `token.py` find a program's credentials, and follow their files while it runs.
"""
