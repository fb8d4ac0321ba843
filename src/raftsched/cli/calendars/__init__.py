"""`raftsched calendar`, and the reading of calendar files.

`table` splits a CSV file into columns, and `marks` finds a column that tells open days from closed ones.
"""
