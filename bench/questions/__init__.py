"""Measures what an operator's filters, commands and dashboard pages cost among many jobs."""
