"""Parsers for the values and files that users type: durations, dates, times, addresses, names and text encodings."""
