"""Detects the alerts that no command triggers: those caused by the passing of time or by a machine's condition.

`alert_loop.py` runs the three watches (`alarm_watch`, `job_watch`, `summary_watch`), and proposes their findings to the
state machine. `settings.py` holds the node's `[alerts]` settings.
"""
