"""The due index: the table of waiting jobs and retries, ordered by shard and due time.

`context.due` changes it by key, and store/due/ has its layout. due.py takes the entries whose time has come.
due_entry.py computes a job's due key. due_lanes.py reports which lane of the ready queue each due job will enter, so
that the jobs of nearly empty lanes can fire first.
"""
