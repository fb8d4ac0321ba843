"""The rules that raise, resolve and announce alerts."""
