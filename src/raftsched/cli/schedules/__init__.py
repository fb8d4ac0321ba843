"""The schedule options of a job, and `raftsched schedule`."""
