"""`raftsched cluster` and `restore`: status, members, verification and backups."""
