"""`raftsched worker`, with its built-in handlers for shell commands and URLs."""
