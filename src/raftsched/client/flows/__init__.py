"""The worker's side of an execution's journal.

`run.py` has what all calls of a run share, `steps.py` performs steps, and `journal.py` compares a run with the journal.
Comments cite the rules of docs/journal-protocol.md.
"""
