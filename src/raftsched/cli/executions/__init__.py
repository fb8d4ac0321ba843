"""`raftsched execution`, `dead-letter` and `failures`."""
