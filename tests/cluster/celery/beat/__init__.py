"""Periodic tasks, with real workers and real beat processes."""
