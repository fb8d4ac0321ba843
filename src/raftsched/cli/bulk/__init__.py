"""Bulk actions on the command line: `raftsched bulk`, and the bulk mode of commands such as `job pause`."""
