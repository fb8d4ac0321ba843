"""The part of a node that looks for breaches and alarms which no command reveals."""
