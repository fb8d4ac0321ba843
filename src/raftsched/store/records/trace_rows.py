"""The table `traces`: (kind u8, id u64) -> the trace context of the call that created a job or triggered an execution.

The value is Command.trace in UTF-8. A row is deleted together with its job or execution.
"""

OF_JOB = b"\x01"
OF_EXECUTION = b"\x02"
