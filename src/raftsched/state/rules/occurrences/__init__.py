"""Decides whether each occurrence of a job runs, waits or is skipped.

* `catch_up` chooses which missed ticks run. `skipped` records the occurrences that do not.
* `outages` keeps that record exact when the leader jumps over an outage.
* `overlap` applies the overlap policy, with `overlap_queue` and `predecessor_runs`. `spawn` creates the execution.
* `dormant_runs` makes a dormant job's unstarted runs wait until it resumes.
* `deferral` makes a new execution wait while replays or stopping handlers use up what that policy allows.
* `start_deadline` skips occurrences that no worker took in time.
* `processed_ticks` and `ran_ahead` keep a tick from running twice after a schedule change or a rewind of the clock.
"""
