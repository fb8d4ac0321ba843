"""The storage layer: the LMDB environment of the replicated state, and the byte layouts of its keys and rows.

It contains no scheduling rules. Start at `keys.py` and `rows.py` for the layouts, `environment.py` for transactions,
and `writer.py` for the writes of the state machine.

Layouts are written as `table: key -> value`, with integer types such as u32, big-endian unless a module says
otherwise. A *row* is one key with its value. A *column* is a byte string of fixed-width values, usually 8-byte ids.

The state machine writes only to a settled state (`settled.py`), or to an empty one. Such a state may still have rows
that earlier releases wrote, which `unmigrated/` lists. The code that opens, verifies, copies and installs whole stores
also serves states that are not settled; see `Store`.

Commands work on many jobs or executions at once, as NumPy arrays (`arrays.py`). These modules have the two forms:

| Data                             | In a command                      | In the store                                |
|----------------------------------|-----------------------------------|---------------------------------------------|
| executions and small results     | `executions/batch.py`             | appended blocks: `executions/writing.py`    |
| large results and errors         | lists of bytes                    | appended separately: `executions/values.py` |
| job fields that change each tick | `jobs/job_heads.py`               | pages and a log: `jobs/job_table.py`        |
| profiles                         | `state/memory/profile_columns.py` | three ids each: `jobs/profile_rows.py`      |
| due jobs and retries             | `due/ranges.py`                   | sorted arrays: `due/writing.py`             |
| ready executions                 | `state/scheduler/lanes.py`        | appended blocks: `queues/ready_blocks.py`   |
"""
