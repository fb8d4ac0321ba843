"""Validates the values of requests, and encodes them canonically. It is pure, and needs no node.

The API applies these checks to every call. The outbox applies the same ones in the application's process, so that an
invalid job is refused before its transaction commits.

`validate.py` checks single values. `settings.py` checks a job's settings, with `setting_table.py` and
`occurrence_settings.py`, and `default_retry.py` completes its retry policy. `job_keys.py` and `delays.py` check its key
and its relative times, and `shell_payloads.py` refuses a shell command that was read in its hidden form.
"""
