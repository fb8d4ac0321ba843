"""`raftsched worker`, with its built-in handlers for shell commands and HTTP endpoints, and --reload."""
