"""Queries: reads of one view of the store. They change nothing, and import no command or rule."""
