"""Applies ChangeSchedules, which saves, pauses and removes named schedules.

store/jobs/schedule_records.py says what a named schedule is. The state machine itself compares each save with the
stored job, so a change costs one command and needs no plan that could be out of date.

* `batch` walks through the command. It skips the saves that change nothing, and creates new jobs together.
* `saving` changes one existing schedule.
* `stopping` removes one, and ends the runs of one that is paused or moved.
* `revivals` keeps the run of a removed schedule from saving it again.
* `courses`, `last_run` and `rerouting` keep an edit from repeating or stranding a run. UpdateJob uses them too.
"""
