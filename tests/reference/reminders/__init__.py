"""Compares named schedules with the rows of an application's database; see tests/README.md.

* `timing` has a reminder's row, and computes its ticks.
* `model` predicts the runs and the listing from the committed changes and the times of their delivery.
* `application` keeps the rows in SQLite, and mirrors them to a LocalCluster through the outbox.
* `trial` draws a seed's steps, and compares the two.

The model has no jitter, calendars, ends, flows or outages, and its handlers take no time. Races are left to the
simulator.
"""
