"""Random programs of transactions give exactly the jobs of those that were committed.

The databases are the model. Each send first writes a row, its *witness*, into every database that is in a transaction.
The job must exist if, and only if, all its witnesses survive. SHOP_SEEDS sets the number of programs.
"""

import asyncio
import contextlib
import itertools
import logging
import os
import random

from asgiref.sync import async_to_sync, sync_to_async
from django.db import DatabaseError, connections, transaction
from django.test import TransactionTestCase, override_settings

from raftsched.client import NameTaken
from raftsched.django import app, outbox
from tests.shop.models import Order
from tests.shop.roles import ClusterWithRoles
from tests.shop.tasks import ship

ALIASES = ("default", "archive")
SEEDS = range(int(os.environ.get("SHOP_SEEDS", "30")))
MAX_DEPTH = 4


class Failure(Exception):
    """The application's own error."""


async def _blocking_send(task, number):
    task.send(number)


WAYS_TO_SEND = (
    lambda task, number: task.send(number),
    lambda task, number: async_to_sync(task.asend)(number),
)
# Outside a transaction these use other threads' connections, which the test could not close.
WAYS_IN_A_TRANSACTION = (
    lambda task, number: async_to_sync(_blocking_send)(task, number),
    lambda task, number: asyncio.run(task.asend(number)),
    lambda task, number: asyncio.run(_blocking_send(task, number)),
    lambda task, number: asyncio.run(asyncio.to_thread(task.send, number)),
)


def in_transaction():
    return [alias for alias in ALIASES if connections[alias].in_atomic_block]


class Program:
    """Chooses each step at random while it runs."""

    def __init__(self, seed, numbers):
        self.random = random.Random(seed)
        self.numbers = numbers
        # The databases with a witness, for each job that the cluster would accept.
        self.witnesses = {}

    def run(self):
        with contextlib.suppress(Failure, NameTaken, DatabaseError):
            self.random.choice([self.block, self.block, self.block, self.manual_transaction])(0)

    def steps(self, depth):
        simple = {self.send: 8, self.refused_send: 1, self.callback: 2, self.failed_statement: 0.2}
        nested = {self.block: 5, self.savepoint: 2, self.async_view: 1, self.manual_transaction: 0.5}
        weights = simple | nested if depth < MAX_DEPTH else simple
        for step in self.random.choices([*weights], [*weights.values()], k=self.random.randint(1, 4)):
            caught = (Failure, NameTaken, DatabaseError) if self.random.random() < 0.8 else ()
            with contextlib.suppress(*caught):
                step(depth + 1)

    def send(self, _depth, task=ship):
        number, aliases = next(self.numbers), in_transaction()
        for alias in aliases:
            Order.objects.using(alias).create(id=number)
        self.random.choice(WAYS_TO_SEND + (WAYS_IN_A_TRANSACTION if aliases else ()))(task, number)
        if task is ship:
            self.witnesses[number] = aliases

    def refused_send(self, depth):
        self.send(depth, ship.using(job_name="taken"))

    def callback(self, depth):
        def fail():
            raise Failure

        def send():
            self.send(depth)

        if aliases := in_transaction():
            transaction.on_commit(self.random.choice([fail, send]), self.random.choice(aliases))

    def failed_statement(self, _depth):
        with connections[self.random.choice(ALIASES)].cursor() as cursor:
            cursor.execute("SELECT * FROM no_such_table")

    def block(self, depth, alias=None):
        alias = alias or self.random.choice(ALIASES)
        with transaction.atomic(alias, savepoint=self.random.random() < 0.85):
            self.steps(depth)
            fate = self.random.random()
            if fate < 0.1:
                raise Failure
            if fate < 0.2:
                transaction.set_rollback(True, alias)

    def savepoint(self, depth):
        alias = self.random.choice(ALIASES)
        savepoint_id = transaction.get_connection(alias).savepoint()
        # A savepoint stays valid after a rollback to it.
        for _ in range(self.random.randint(1, 2)):
            self.steps(depth)
            if self.random.random() < 0.5:
                transaction.savepoint_rollback(savepoint_id, alias)
        if self.random.random() < 0.5:
            transaction.savepoint_commit(savepoint_id, alias)

    def async_view(self, depth):
        async def view():
            await sync_to_async(self.steps)(depth)

        async_to_sync(view)()

    def manual_transaction(self, depth):
        alias = self.random.choice(ALIASES)
        if alias in in_transaction():
            return
        transaction.set_autocommit(False, alias)
        try:
            for _ in range(self.random.randint(1, 2)):
                # SQLite's driver begins the transaction only at a write.
                Order.objects.using(alias).create(id=next(self.numbers))
                self.block(depth, alias)
                self.random.choice([transaction.commit, transaction.commit, transaction.rollback])(alias)
        finally:
            transaction.rollback(alias)
            transaction.set_autocommit(True, alias)


class WithoutTheOutbox(TransactionTestCase):
    databases = "__all__"

    def test_exactly_the_jobs_of_committed_transactions_are_sent(self):
        cluster = self.enterContext(ClusterWithRoles(app))
        logging.disable(logging.ERROR)
        self.addCleanup(logging.disable, logging.NOTSET)
        cluster.client.create("other", name="taken")
        numbers = itertools.count(1)
        programs = [Program(seed, numbers) for seed in SEEDS]
        for program in programs:
            program.run()
        while outbox.relay().hand_over():
            pass
        assert all("taken" in row.error for row in outbox.relay().set_aside())

        rows = {alias: set(Order.objects.using(alias).values_list("id", flat=True)) for alias in ALIASES}
        sent = [arguments["order"] for arguments in cluster.sent(ship)]
        distinct = set(sent)
        committed_count = 0
        for seed, program in zip(SEEDS, programs, strict=True):
            witnesses = program.witnesses.items()
            committed = {number for number, aliases in witnesses if all(number in rows[alias] for alias in aliases)}
            assert distinct & program.witnesses.keys() == committed, f"seed {seed}"
            committed_count += len(committed)
        assert len(sent) == committed_count
        assert 0.2 < committed_count / sum(len(program.witnesses) for program in programs) < 0.8


@override_settings(RAFTSCHED={"OUTBOX": True})
class WithTheOutbox(WithoutTheOutbox):
    pass
