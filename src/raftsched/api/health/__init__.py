"""The cluster's health report (GetHealth): which conditions count as problems, and how each is worded.

`verdict.py` assembles the report. The other modules each find one group of problems.
"""
