"""Tokens and roles: the decision whether a caller may make a call.

`identities.py` finds out who calls, and `table.py` names the role that each call needs. `boundary.py` keeps a request
to the caller's namespace and queues, and `answers.py` does so for the answer. `guard.py` applies them to every call.
"""
