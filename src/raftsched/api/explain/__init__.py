"""Says why a job, an execution or a queue does not run. Start at service.py."""
