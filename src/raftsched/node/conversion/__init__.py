"""Converts the state of an earlier release, once, until it is *settled* (store/settled.py).

A log holds requests, so only the rules that wrote an entry can apply it. Those of levels 1 to 8 are sealed in an
archive, and a converting node runs them under today's Raft code:

1. `checks` refuses a conversion that is unsafe, before any file changes.
2. An ordinary election picks a log with every committed entry, and each node applies the entries that it lacks.
3. The leader raises the level and drives the migrations (`engine`). A majority suffices.
4. Each node restarts with the live state machine once its own state is settled. There is no handover entry, because
   both machines make the same writes to a settled state.

Each step is a Raft entry, so a node that is killed continues from its last commit. `archive` loads the sealed code.
"""
