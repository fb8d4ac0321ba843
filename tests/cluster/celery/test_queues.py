"""A queue keeps its order, its length and its secrets, also across an upgrade."""

from contextlib import closing
from pathlib import Path

import pytest
from kombu import Queue

from raftsched.celery import broker
from raftsched.client import JobState
from raftsched.model.levels import HIGHEST
from tests.cluster.celery.conftest import NewShop
from tests.cluster.celery.shop import Shop
from tests.released.mixed import NEW, MixedCluster
from tests.released.releases import FIFTH


def test_a_backlog_is_counted_and_starts_in_order_with_its_secrets_hidden(shop: Shop) -> None:
    names = [f"task-{number}" for number in range(12)]
    results = [shop.send("note" if number < 8 else "note_late", name) for number, name in enumerate(names)]
    hidden = shop.send("note", "sesame", argsrepr="(hidden)")
    with shop.app.connection() as connection:
        channel = connection.default_channel
        answers = [channel.queue_declare("celery", passive=passive) for passive in (False, True)]
        assert [*answers, Queue("celery")(channel).queue_declare()] == [("celery", 13, 0)] * 3
    shop.start_worker("--concurrency=1")
    assert [*map(shop.get, [*results, hidden])] == [*shop.starts] == [*names, "sesame"]
    shop.wait_state(hidden.id, JobState.SUCCEEDED)
    (job,) = shop.client.list(text=hidden.id)
    assert b"sesame" not in shop.client.get(job.id).payload
    assert not [*shop.client.list(text="sesame"), *shop.client.list(arguments={"0": "sesame"})]


@pytest.mark.soak
def test_sends_ask_for_their_order_once_the_level_has_risen(
    new_shop: NewShop, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(MixedCluster(tmp_path / "cluster")) as cluster:
        cluster.start_all(FIFTH.python)
        shop = new_shop(cluster)
        # Each send then tries the setting first.
        monkeypatch.setattr(broker, "_LEVEL_RECHECK_S", 0.0)
        results = []
        for node in (1, 2, 3):
            results += [shop.send("note", "earlier") for _ in range(3)]
            cluster.replace(node, NEW)
        cluster.wait_level(HIGHEST)
        results.append(shop.send("note", "later"))
        assert [job.fifo for result in results for job in shop.jobs(result.id)] == [False] * 9 + [True]
