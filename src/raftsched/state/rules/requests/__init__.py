"""The admission of callers' commands, and the answer to a command that is repeated.

`state/commands/create.py` answers a repeated create from `idempotency_keys`; `request_ids` covers the other calls.
"""
