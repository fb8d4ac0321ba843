"""Broadcasts reach the readers of every node, and pass no log."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from raftsched.client import Broadcast, SyncClient
from tests.cluster.harness import Cluster
from tests.waiting import DEADLINE_S, until


def test_a_reader_that_changes_nodes_gets_each_message_once_and_nothing_is_committed(shared_cluster: Cluster) -> None:
    with ExitStack() as stack, ThreadPoolExecutor(1) as thread:
        clients = [stack.enter_context(SyncClient([address])) for address in shared_cluster.addresses.values()]
        sent = [
            [Broadcast(topic, bytes(4 << 20)), *(Broadcast(topic, b"%d" % number) for number in range(100))]
            for topic in "abc"
        ]

        def receive(cursor: str) -> list[Broadcast]:
            received: list[Broadcast] = []
            for client in clients * 100:
                page = client.receive_broadcasts(["a", "b", "c"], cursor, wait=DEADLINE_S)
                assert page.messages
                assert not page.missed
                received, cursor = [*received, *page.messages], page.cursor
                if len(received) >= sum(map(len, sent)):
                    break
            return received

        def exchange_commits_nothing() -> bool:
            before = clients[0].status()
            cursor = clients[0].receive_broadcasts(["a"]).cursor
            reader = thread.submit(receive, cursor)
            for client, messages in zip(clients, sent, strict=True):
                client.publish_broadcasts(messages)
            received = reader.result()
            assert [[one for one in received if one.topic == topic] for topic in "abc"] == sent
            # The next exchange must not begin on a node that still lacks some of these messages.
            assert len(receive(cursor)) == len(received)
            return clients[0].status().commit_index == before.commit_index

        # The cluster's own periodic work may commit an entry meanwhile.
        until(exchange_commits_nothing, "an exchange leaves the commit index unchanged")
