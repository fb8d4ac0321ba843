"""Proposes commands in the forms that earlier cluster levels understand: `rounds` and `reports`."""
