"""The due index: the waiting jobs and retries, ordered by shard and due time.

`ranges` has the layout, `reading` serves every reader, and `writing` makes the changes.
"""
