"""Views that a machine keeps in memory. Each is derived from the store alone."""
