"""Sends an application's periodic tasks, each entry from exactly one place.

Workers register the *plain* entries of `beat_schedule`, those that translate exactly, as schedules in the cluster. At
each tick, one worker sends the entry's task. Every other entry needs `celery beat`, which runs only while it holds the
application's lease.

One rule keeps the two apart: beat sends an entry only if the cluster has no schedule of that entry's name. So it does
not matter which beat processes run, or which scheduler they use.
"""
