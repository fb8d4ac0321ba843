"""Tokens and roles: the decision whether a caller may make a call.

`identities.py` finds out who calls, and `required_roles.py` names the role that each call needs. `request_scope.py` keeps a request
to the caller's namespace and queues, and `response_filter.py` does so for the answer. `guard.py` applies them to every call.
"""
