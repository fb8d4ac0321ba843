"""Sends an application's periodic tasks, each run of an entry once.

Workers register the *plain* entries of `beat_schedule`, those that translate exactly, as schedules in the cluster. At
each tick, one worker sends the entry's task. Every `celery beat` does both too, so the queue fills without workers.

Any other entry is sent by beat's own scheduler, which runs only while it holds the application's lease. One rule keeps
the two apart: that scheduler sends only the runs that no schedule of the entry's name covers. So it does not matter
which beat processes run, or which scheduler they use.
"""
