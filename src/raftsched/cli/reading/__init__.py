"""Readers of the values and files that people type: durations, dates, times, names and text files."""
