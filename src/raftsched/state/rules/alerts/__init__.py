"""Raises and resolves alerts, and queues their notifications for delivery.

* `immediate` evaluates the alert rules that depend only on the events of the current log entry.
* `standard_error` raises the alerts about commands that succeed with an error. `repeats` decides when a command's
  open alert is sent again.
* `lifecycle` writes an alert, its event and its deliveries. `channel_health` tracks failing channels.
"""
