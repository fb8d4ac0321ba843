"""The due index: the table of waiting jobs and retries, ordered by shard and due time.

`due` reads and writes the index by key. `due_entry` computes a job's key. `due_lanes` is a read for the fire loop.
"""
