"""Loads a node's certificates and cluster secrets, reloads them when they are rotated, and tracks their expiry.

`watched.py` detects changed files, and `files.py` validates them. `api/credential_reload.py` triggers the reload
periodically and on SIGHUP, and passes the new credentials to the listeners.
"""
