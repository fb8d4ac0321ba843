"""Ten hosts run sixty ordinary crontab lines. The three real faults among them head the Overview, and alert once."""

import getpass
import json
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.cluster.harness import Cluster
from tests.dashboard.shop import Shop
from tests.dashboard.visitor import Visitor
from tests.unit.cli.conftest import CommandLine
from tests.waiting import until
from tests.webhook_receiver import Receiver, receiving

HOSTS = ("db1", "db2", "files1", "mail1", *(f"web{number}" for number in range(1, 7)))
DEAD_HOST = "web6"
HARMLESS_LINES = """
# name: flush
* * * * * test -e /no/spool && echo flushing
# name: pause
* * * * * [ -e /no/maintenance ] && echo pausing
# harmless: 24
* * * * * echo some files vanished; exit 24
# stderr: ignore
* * * * * echo downloading >&2
* * * * * date
"""
BACKUP = "seq 1000 | gzip > /dev/null"
BROKEN_BACKUPS = {"db1": "cat /no/database | gzip > /dev/null", "files1": "seq 1000 | gzip > /dev/full"}


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    with receiving() as receiver:
        yield receiver


@pytest.fixture
def shop(tmp_path: Path, receiver: Receiver) -> Iterator[Shop]:
    """A cluster of its own, so that the Overview has no other problems."""
    with closing(Cluster(tmp_path / "cluster", nodes=1, session_ttl_ms=10_000)) as cluster:
        with (cluster.directory / "node-1.toml").open("a") as settings:
            settings.write(f'[alerts]\nallow_webhooks = ["{receiver.origin}"]\nqueue_stalled_after = "30s"\n')
        shop = Shop(cluster.start())
        shop.wait_for_highest_level()
        shop.call("PUT", "alert-channels/ops", url=receiver.url, secret=receiver.secret, cluster_alarms=True)
        shop.call("PUT", "alert-rules/failed", kind="DEAD_LETTER", channels=["ops"])
        yield shop


@pytest.mark.soak
@pytest.mark.parametrize("screen", ["desktop"])
def test_a_failed_dump_a_dead_host_and_a_full_disk_come_first(
    visitor: Visitor, shop: Shop, receiver: Receiver, tmp_path: Path
) -> None:
    cli = CommandLine(shop.cluster.addresses[1])
    for host in HOSTS:
        options = "--shell", f"--name={host}", f"--queue={host}", f"--node={cli.nodes}"
        shop.cluster.start_worker_program(host, [sys.executable, "-m", "raftsched.cli.main", "worker", *options])
    for host in HOSTS:
        crontab = tmp_path / f"{host}.crontab"
        crontab.write_text(f"{HARMLESS_LINES}# name: backup\n* * * * * {BROKEN_BACKUPS.get(host, BACKUP)}\n")
        options = f"--queue={host}", f"--user={getpass.getuser()}", "--user-format", "--tz=UTC", "--require-host"
        cli.text("crontab", "import", str(crontab), *options)
    shop.cluster.workers.pop(DEAD_HOST).kill()
    # If a minute has ended during the imports, some lines have already failed, and the command exits with 1.
    assert len(json.loads(cli.run("--json", "hosts").stdout)["jobs"]) == 60

    def has_failed_thrice() -> bool:
        return len(shop.get("jobs/files1%2Fbackup/executions?statuses=DEAD_LETTER")["items"]) >= 3

    until(has_failed_thrice, "three ticks have run", 240, every_s=2)
    visitor.open(shop.url)
    rows = visitor.card("Problems").locator("tbody tr, li")
    expect(rows).to_contain_text([f"The host {DEAD_HOST}", "No space left", "/no/database", "18 crontab lines"])
    expect(rows).to_have_count(4)

    def sent() -> Counter[tuple[str, str, str]]:
        alerts = [(one["type"], one["data"]) for one in [*receiver.accepted.values()]]
        return Counter((event, alert["kind"], alert["job_name"] or alert["queue"]) for event, alert in alerts)

    faults = {("QUEUE_STALLED", DEAD_HOST), ("DEAD_LETTER", "files1/backup"), ("STANDARD_ERROR", "db1/backup")}
    until(lambda: {key[1:] for key in sent()} >= faults, "the channel has heard of all three")
    assert set(sent().values()) == {1}
    assert {event for event, _, _ in sent()} == {"alert.raised"}
    others = {key[1:] for key in sent()} - faults
    assert Counter(name.partition("/")[2] for _, name in others) == {"flush": 9, "pause": 9}
