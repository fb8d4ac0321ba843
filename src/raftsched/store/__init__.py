"""The LMDB environment and the layouts of keys and rows: bytes, no rules. Start at `keys.py` and `rows.py`."""
