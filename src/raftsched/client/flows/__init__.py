"""The worker's side of an execution's journal. `journal.py` compares a run with it.

Comments cite the rules of docs/journal-protocol.md.
"""
