"""A node's certificates and cluster secrets: the checks of their files, their renewal and their expiry.

`watched.py` decides when a renewed file is taken, and `files.py` whether it is fit. `api/credential_reload.py` looks at the files
at intervals and on SIGHUP, and hands them to the ports.
"""
