"""The mixed workload: jobs with many different settings that all come due at once, as they do at midnight.

`__main__` runs it on a real cluster, and `state` on a single state machine. `load` generates the jobs.
"""
