"""The layout of the fair scheduler's accounts; state/scheduler/shares/accounts.py explains them.

    share_accounts: (key of an account >> ROW_BITS) i64 -> for each such account: its key and its COLUMNS, all i64

Siblings have adjacent keys, so one row has several of the accounts that a lease changes.
"""

ROW_BITS = 6
COLUMNS = 8
LEDGER, USED, CLOCK, COST, SAMPLES, PEAK, WEIGHT, CHARGED_MS = range(COLUMNS)
