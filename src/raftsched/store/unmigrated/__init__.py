"""Reads and removes the rows that earlier releases wrote, and that no migration rewrites.

A settled state (store/settled.py) can hold them for as long as retention keeps their executions. No execution enters
them any more. The only writes here remove executions, and store the remainder again.

| Module          | Rows                                                                                     |
|-----------------|------------------------------------------------------------------------------------------|
| `columns.py`    | segments of executions: the values of `execution_columns`, and some of `shared_attempts` |
| `executions.py` | the tables `executions`, `execution_columns` and `results`                               |
| `migration.py`  | moves an execution from those tables into an execution block, at its next change         |

Other rows of earlier releases differ so little from today's that their table's own module reads both forms. The main
ones are:

| Module                           | Rows                                                    |
|----------------------------------|---------------------------------------------------------|
| `due/ranges.py`                  | a due range without its count                           |
| `executions/dedup_rows.py`       | a dedup key under its hash                              |
| `executions/journals.py`         | steps, spawns and waits outside a journal               |
| `executions/repacking.py`        | an execution block with large results or errors inside  |
| `executions/values.py`           | a value whose pieces leave no room for checksums        |
| `jobs/job_table.py`              | a job's head and definition in one row                  |
| `jobs/names.py`                  | a name under its hash                                   |
| `jobs/profile_rows.py`           | a profile with its own copy of the settings             |
"""
