"""`raftsched cluster` and `raftsched restore`: status, membership changes, verification, backup and restore."""
