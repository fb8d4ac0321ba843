"""`raftsched calendar`, and the parsers for calendar files.

A calendar is a named set of closed days and time windows, on which schedules do not fire. `file.py` picks the parser:
`ics.py` for iCalendar, or `text.py` for plain text and CSV. For CSV, `table.py` splits the columns, and
`status_columns.py` detects a column which says that only some rows are closed days.
"""
