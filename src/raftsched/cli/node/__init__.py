"""`raftsched node` and `raftsched repair`: reading a node's settings, and locking its data directory."""
