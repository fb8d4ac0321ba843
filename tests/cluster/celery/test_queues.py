"""A queue keeps its order, its length and its secrets, also across an upgrade."""

from kombu import Queue

from raftsched.client import JobState
from tests.cluster.celery.shop import Shop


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
