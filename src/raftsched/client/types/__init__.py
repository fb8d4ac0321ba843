"""The immutable values that the clients take and return, by resource. `values.py` has jobs and executions.

Applications import them from `raftsched.client`.
"""
