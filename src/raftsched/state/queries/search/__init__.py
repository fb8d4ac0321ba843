"""Searches by filter, for lists and bulk actions. They depend on the store alone, and can stop and resume anywhere."""
