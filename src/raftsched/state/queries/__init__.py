"""Queries: reads of one view of the store. They change nothing."""
