"""`raftsched schedule`, and the schedule options of `job create` and `job update`."""
