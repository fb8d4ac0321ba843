"""The layout of the fair scheduler's accounts; state/scheduler/shares/accounts.py explains them.

    share_accounts: row number i64 -> for each of up to PER_ROW accounts: its key and its COLUMNS, all i64

The accounts are in the order in which they were opened, so those of one lease share a few rows. All rows but the last
are full.
"""

# A full row fits into a page of 4 KiB.
PER_ROW = 56
COLUMNS = 8
LEDGER, USED, CLOCK, COST, SAMPLES, PEAK, WEIGHT, CHARGED_MS = range(COLUMNS)
