"""`raftsched node` and `repair`: a node's settings, and the owner of its data directory."""
