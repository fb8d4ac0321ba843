"""Measures what a backup, a verification, a search and a snapshot do to a node that has no CPU time to spare."""
