"""Runs the product on Windows under Wine, and on imitations of Windows and macOS."""
