"""Says how a relay avoids InnoDB's locks on MySQL and MariaDB, for both implementations of the table.

InnoDB locks each row that a statement scans, and it may scan the whole table even for `id IN (...)`. The statement then
waits for every transaction that has inserted a row. Under REPEATABLE READ, MySQL's default, it also locks the gaps
between rows, so that inserts wait for the relay. Two rules prevent both:

* A relay's transactions are READ COMMITTED, whatever the application's are. At that level, no gap is locked, and a
  SELECT locks nothing.
* Each UPDATE and DELETE names one id, which is always looked up in the primary key. The ids ascend, so two relays
  cannot deadlock. MySQL lets an UPDATE that scans skip uncommitted rows, but MariaDB does not while
  `innodb_snapshot_isolation` is on, as it is by default from 11.6.2.

The source is the section "Transaction Isolation Levels" of MySQL's manual.
"""

# The names of SQLAlchemy's dialects, and Django's vendor.
NAMES = ("mysql", "mariadb")
# It must be a transaction's first statement, and affects only that transaction.
READ_COMMITTED = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED"
