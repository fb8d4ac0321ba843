"""`raftsched node` and `raftsched repair`: reading and checking a node's settings, and locking its data directory."""
