"""BroadcastService: best-effort messages on topics, which pass neither the Raft log nor the store.

The node that takes a message numbers it, keeps it (`buffer.py`) and forwards it to its peers (`forwarding.py`), which
keep it too. Nodes know nothing about readers between their polls: a reader's cursor (`cursors.py`) says what it has
seen, and `reading.py` finds the rest. Only `service.py` uses the event loop, a clock or the network.
"""
