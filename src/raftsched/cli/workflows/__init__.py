"""`raftsched workflow`, and the reading of workflow files."""
