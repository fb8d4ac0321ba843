"""The storage layer: the LMDB environment of the replicated state, and the byte layouts of its keys and rows.

It contains no scheduling rules. Start at `keys.py` and `rows.py` for the layouts, `environment.py` for transactions,
and `writer.py` for the writes of the state machine.

Layouts are written as `table: key -> value`, with integer types such as u32, big-endian unless a module says
otherwise. A *row* is one key with its value.
A *column* is a byte string of fixed-width values, usually 8-byte ids. "From level 2 on" refers to the
cluster's level, the replicated version number that selects stored formats (model/levels.py).
"""
