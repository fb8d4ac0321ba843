"""`raftsched queue` and `raftsched limit`: the commands that inspect, pause and throttle the delivery of executions."""
