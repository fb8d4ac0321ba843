"""The admission of callers' commands, and the answer to a command that is repeated."""
