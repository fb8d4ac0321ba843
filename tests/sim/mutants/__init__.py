"""Faults that are planted on purpose, to prove that the checks notice them."""
