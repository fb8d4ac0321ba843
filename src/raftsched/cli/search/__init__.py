"""Filters on the command line, and the lists and bulk actions that take them."""
