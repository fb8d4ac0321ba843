"""The fair scheduler."""
