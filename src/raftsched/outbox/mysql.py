"""Says how a relay avoids InnoDB's locks on MySQL, for both implementations of the table.

InnoDB locks each row that a statement scans, and it may scan the whole table even for `id IN (...)`. The statement then
waits for every transaction that has inserted a row. Under REPEATABLE READ, MySQL's default, it also locks the gaps
between rows, so that inserts wait for the relay. Two rules prevent both:

* A relay's transactions are READ COMMITTED, whatever the application's are. At that level, no gap is locked, a SELECT
  locks nothing, and an UPDATE that scans skips uncommitted rows.
* A DELETE that scans would still wait. So each DELETE names one id, which is always looked up in the primary key. The
  ids ascend, as they do in an UPDATE, so two relays cannot deadlock.

The source is the section "Transaction Isolation Levels" of MySQL's manual.
"""

# The names of SQLAlchemy's dialects, and Django's vendor.
NAMES = ("mysql", "mariadb")
# It must be a transaction's first statement, and affects only that transaction.
READ_COMMITTED = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED"
