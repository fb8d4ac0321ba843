"""Real nodes raise their alerts by webhook and clear them afterwards."""

import json
import os
import shutil
from collections.abc import Iterator
from contextlib import closing
from datetime import timedelta
from itertools import islice
from pathlib import Path

import grpc
import pytest

from raftsched.client import DisksNearlyFull, EventType, SyncClient
from tests.cluster.disks import Disk, require_disks
from tests.cluster.harness import Cluster, Machine
from tests.unit.cli.conftest import CommandLine
from tests.unit.raft.callers import make_certificate
from tests.waiting import until
from tests.webhook_receiver import Receiver, receiving

RAISED = ["alert.raised"]
CLEARED = ["alert.raised", "alert.resolved"]


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    with receiving() as receiver:
        yield receiver


def configure(cluster: Cluster, receiver: Receiver, more: str = "") -> None:
    for number in cluster.nodes:
        with (cluster.directory / f"node-{number}.toml").open("a") as settings:
            settings.write(f'[alerts]\nallow_webhooks = ["{receiver.origin}"]\nqueue_stalled_after = "2s"\n{more}')


def expect(receiver: Receiver, types: list[str], *kinds: str) -> None:
    """Waits for the first messages of each alert kind, and checks their types. A busy machine may raise more later."""
    until(lambda: all(len(receiver.types_of(kind)) >= len(types) for kind in kinds), f"{types} of {kinds}")
    assert [receiver.types_of(kind)[: len(types)] for kind in kinds] == [types] * len(kinds)


def subscribe(client: SyncClient, receiver: Receiver) -> None:
    client.put_alert_channel("ops", url=receiver.url, secret=receiver.secret, cluster_alarms=True)


def test_a_stalled_queue_a_silent_job_and_a_skipped_tick_each_alert_once_across_leaders(
    tmp_path: Path, receiver: Receiver
) -> None:
    kinds = ("QUEUE_STALLED", "SILENT", "SKIPPED")
    with closing(Cluster(tmp_path / "cluster")) as cluster, SyncClient([*cluster.addresses.values()]) as client:
        configure(cluster, receiver)
        cluster.start()
        subscribe(client, receiver)
        cli = CommandLine(" ".join(cluster.addresses.values()))
        made = cli.document("alert", "channel", "put", "ops", "--url", receiver.url, "--cluster-alarms")
        receiver.secret = made["secret"]
        assert "delivered" in cli.text("alert", "channel", "test", "ops")
        cli.text("alert", "rule", "put", "quiet", "silent", "--job=report", "--threshold=2s", "--channel=ops")
        cli.text("alert", "rule", "put", "skips", "skipped", "--label=team=a", "--reason=overlap", "--channel=ops")
        assert "team=a" in cli.text("alert", "rule", "list")
        receiver.default_status = 503
        assert "HTTP 503" in cli.failure("alert", "channel", "test", "ops")[1]["message"]

        batches = client.watch(from_oldest=True, namespace="", types=[EventType.ALERT_RAISED, EventType.ALERT_RESOLVED])
        events = (
            event for batch in islice(batches, 200) for event in batch if event.alert and event.alert.kind in kinds
        )
        order = {"key": "report", "sleep_ms": 0, "failures": 0}
        client.create("record", payload=order, name="report", labels={"team": "a"}, every=timedelta(seconds=1))
        assert [next(events).type for _ in kinds] == [EventType.ALERT_RAISED] * 3
        # The list works without a quorum, so it shows one node's state, which may lag behind the feed's node.
        until(lambda: "raftsched why --queue default" in cli.text("alert", "list"), "the list has the stalled queue")
        cluster.nodes[cluster.leader()].kill()
        receiver.default_status = 204
        expect(receiver, RAISED, *kinds)

        cluster.start_worker("worker")
        expect(receiver, CLEARED, *kinds)
        assert next(events).type == EventType.ALERT_RESOLVED
        until(lambda: "DELIVERED" in cli.text("alert", "channel", "history", "ops"), "a delivery is recorded")
        lines = cli.text("events", "--job=report", "--no-follow", "--json").splitlines()
        assert [json.loads(line)["type"] for line in lines[:2]] == ["JOB_CREATED", "EXECUTION_PENDING"]
        assert cli.failure("alert", "channel", "delete", "ops")[1]["reason"] == "CHANNEL_IN_USE"
        for rule in ("quiet", "skips"):
            cli.text("alert", "rule", "delete", rule)
        cli.text("alert", "channel", "delete", "ops")
        assert cli.document("alert", "channel", "list") == {"channels": [], "more": False}


def test_an_expiring_certificate_raises_an_alert_until_it_is_rotated(tmp_path: Path, receiver: Receiver) -> None:
    ca = make_certificate(tmp_path / "authority", "IP:127.0.0.1", days=365)
    own = make_certificate(tmp_path / "own", "IP:127.0.0.1", ca, days=29)
    files = {"authority": ca / "certificate.pem", "key": own / "key.pem", "certificate": own / "certificate.pem"}
    credentials = grpc.ssl_channel_credentials(*(path.read_bytes() for path in files.values()))
    with closing(Cluster(tmp_path / "cluster", nodes=1)) as cluster:
        configure(cluster, receiver, "[tls]\n" + "".join(f'{key} = "{path}"\n' for key, path in files.items()))
        cluster.nodes[1].start()
        with SyncClient([cluster.addresses[1]], credentials=credentials, timeout_s=90) as client:
            subscribe(client, receiver)
        expect(receiver, RAISED, "CERTIFICATE_EXPIRING")
        shutil.rmtree(own)
        make_certificate(own, "IP:127.0.0.1", ca, days=90)
        expect(receiver, CLEARED, "CERTIFICATE_EXPIRING")


def test_a_full_disk_raises_an_alert_although_new_work_is_refused(tmp_path: Path, receiver: Receiver) -> None:
    require_disks()
    with closing(Disk(tmp_path / "disk", mebibytes=112)) as disk:
        machines = {1: Machine(data_dir=disk.path / "data")}
        cluster = Cluster(tmp_path / "cluster", nodes=1, machines=machines, disk_reserve="20MiB")
        with closing(cluster), SyncClient([cluster.addresses[1]]) as client:
            configure(cluster, receiver)
            cluster.start()
            subscribe(client, receiver)
            filler = disk.path / "other data"
            with filler.open("wb") as file:
                os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(disk.path).free - (10 << 20))
            expect(receiver, RAISED, "DISK_FULL", "NO_NEW_WORK")
            with pytest.raises(DisksNearlyFull):
                client.create("record")
            filler.unlink()
            expect(receiver, CLEARED, "DISK_FULL", "NO_NEW_WORK")
