"""The occurrences of a job that run, wait or are skipped: calendars, catching up, overlap and start deadlines.

* The missed ticks that run or are skipped: `catch_up`. The record of a skipped occurrence: `skipped`.
* The overlap policy: `overlap`, `overlap_queue`; across a replacement, `heirs`. Too late to start: `start_deadline`.
"""
