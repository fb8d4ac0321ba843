"""`raftsched queue` and `limit`."""
