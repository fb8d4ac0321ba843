"""`raftsched node` and `raftsched repair`: reading and checking a node's settings, and locking its data directory.

`protection.py` refuses the start of an unprotected node.
"""
