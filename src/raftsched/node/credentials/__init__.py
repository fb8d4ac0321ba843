"""Loads a node's certificates and cluster secrets, reloads them when they are rotated, and tracks their expiry.

`watched.py` detects changed files, `files.py` loads them, and `rehearsal.py` decides whether they replace those in use.
`api/credential_reload.py` triggers the reload periodically and on SIGHUP, and passes the new credentials to the
listeners.
"""
