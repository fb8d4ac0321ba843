"""The due index: the table of waiting jobs and retries, ordered by shard and due time.

`context.due` changes it by key, and store/due/ has its layout. `due` takes what is due. `due_entry` computes a job's
key. `due_lanes` is a read for the fire loop.
"""
