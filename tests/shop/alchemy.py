"""The shop on SQLAlchemy: `python -m tests.shop.alchemy write|relay URL` runs until it is killed.

The writer rolls every tenth transaction back.
"""

import sys
import time

import sqlalchemy as sql
from sqlalchemy.orm import Session

from raftsched.client import JobSpec, SyncClient
from raftsched.outbox.sqlalchemy import Outbox

# A transaction stays open for this long after its job is written, so that kills and relays encounter open transactions.
OPEN_S = 0.003

metadata = sql.MetaData()
orders = sql.Table("shop_order", metadata, sql.Column("id", sql.Integer(), primary_key=True))
outbox = Outbox(metadata)


def write(engine: sql.Engine) -> None:
    while True:
        with Session(engine) as session:
            order = session.execute(orders.insert()).inserted_primary_key.id
            outbox.add(session, JobSpec("ship", payload={"order": order}))
            time.sleep(OPEN_S)
            if order % 10:
                session.commit()


if __name__ == "__main__":
    _, role, url = sys.argv
    if role == "write":
        write(sql.create_engine(url))
    else:
        outbox.relay(sql.create_engine(url), SyncClient(), claim=1).run()
