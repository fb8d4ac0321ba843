"""`raftsched workflow`, and the parser for workflow files."""
