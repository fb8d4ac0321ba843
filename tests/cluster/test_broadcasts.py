"""Broadcasts reach the readers of every node, and pass no log."""

import uuid
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import cycle

from raftsched.client import Broadcast, SyncClient
from tests.cluster.harness import Cluster
from tests.waiting import DEADLINE_S, until

CONTENTS = [bytes(4 << 20), *(b"%d" % number for number in range(100))]


def receive_all(clients: Sequence[SyncClient], topics: Sequence[str], cursor: str) -> list[Broadcast]:
    received: list[Broadcast] = []
    turns = cycle(clients)
    while len(received) < len(topics) * len(CONTENTS):
        page = next(turns).receive_broadcasts(topics, cursor, wait=DEADLINE_S)
        assert page.messages
        assert not page.missed
        received, cursor = [*received, *page.messages], page.cursor
    return received


def test_a_reader_that_changes_nodes_gets_each_message_once_and_nothing_is_committed(shared_cluster: Cluster) -> None:
    with ExitStack() as stack, ThreadPoolExecutor(1) as thread:
        clients = [stack.enter_context(SyncClient([address])) for address in shared_cluster.addresses.values()]

        def exchange_commits_nothing() -> bool:
            index, topics = clients[0].status().commit_index, [uuid.uuid4().hex for _ in clients]
            reader = thread.submit(receive_all, clients, topics, clients[0].receive_broadcasts(topics).cursor)
            for client, topic in zip(clients, topics, strict=True):
                client.publish_broadcasts([Broadcast(topic, data) for data in CONTENTS])
            for topic in topics:
                assert [message.data for message in reader.result() if message.topic == topic] == CONTENTS
            return clients[0].status().commit_index == index

        # The cluster's own periodic work may commit an entry meanwhile.
        until(exchange_commits_nothing, "an exchange leaves the commit index unchanged")
