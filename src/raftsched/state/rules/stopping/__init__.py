"""Stops a job from firing: `pausing` pauses it, `cancellation` cancels it, and `schedule_end` ends its schedule.

The pause, cancel, update and delete commands share these steps with the replacement of jobs.
"""
