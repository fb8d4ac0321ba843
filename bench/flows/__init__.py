"""Measures what flows cost on raftsched, on an earlier release and on DBOS."""
