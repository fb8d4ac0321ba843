"""Scripts for the interpreters of programs/flows.py, their generator, and the outside world that they ask."""
