"""`raftsched job` and `raftsched backfill`: the options that describe a job, and the commands that show or
change one.
"""
