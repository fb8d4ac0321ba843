"""An effect that happens exactly once: the handler runs twice, but the payment is booked once.

The handler writes its idempotency key in the same transaction as the effect, so both are committed or neither is.
"""

import asyncio
import sqlite3
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from raftsched import App, Client, Context, RetryAfter

SCHEMA = """
    CREATE TABLE done (key TEXT PRIMARY KEY);
    CREATE TABLE account (balance INTEGER);
    INSERT INTO account VALUES (0);
"""

app = App(queues=["payments"])


@app.handler("payments.book")
def book(ctx: Context) -> None:
    payment = ctx.json()
    with closing(sqlite3.connect(payment["database"])) as books, books:  # commits at the end, or rolls back
        is_new = books.execute("INSERT OR IGNORE INTO done VALUES (?)", [ctx.idempotency_key]).rowcount
        if is_new:
            books.execute("UPDATE account SET balance = balance + ?", [payment["amount"]])
    print(f"attempt {ctx.attempt}:", "booked" if is_new else "already booked")
    if ctx.attempt == 1:
        # This simulates a crash at the worst moment: after the commit, but before the result reaches the cluster.
        raise RetryAfter(0.1)


async def main(database: Path) -> None:
    worker = asyncio.create_task(app.serve())
    with closing(sqlite3.connect(database)) as books:
        books.executescript(SCHEMA)
        async with Client() as client:
            payment = {"database": str(database), "amount": 100}
            await client.wait_result(await client.create("payments.book", payload=payment, queue="payments"))
        print("balance:", books.execute("SELECT balance FROM account").fetchone()[0])
    app.stop()
    await worker


if __name__ == "__main__":
    with TemporaryDirectory() as directory:
        asyncio.run(main(Path(directory) / "books.db"))

# Output:
# attempt 1: booked
# attempt 2: already booked
# balance: 100
