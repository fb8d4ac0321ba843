"""The judges of a simulation: some watch each entry, and the others settle the accounts at the end."""
