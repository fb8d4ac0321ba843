"""`raftsched why`, `alert`, `audit` and `events`."""
