"""Looks ahead: the coming load, clock changes, and the effect of changing a schedule."""
