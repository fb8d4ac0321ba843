"""A message names the worker and quotes the end of a command's output, as bounded text and without secrets."""

import json
from datetime import timedelta

import pytest

from raftsched.api.alerts.details import Details
from raftsched.api.alerts.redaction import Redactor
from raftsched.api.alerts.texts import Texts
from raftsched.client import AlertKind, Client
from raftsched.v1.alert_pb2 import Alert, AlertDelivery
from tests.unit.api.alerts.support import deliver
from tests.unit.api.support import LocalCore
from tests.webhook_receiver import Receiver

PAYLOAD = {"command": "backup --to vault", "env": {"PGPASSWORD": "correct horse", "PGPORT": 5432}}


async def fail_a_command(core: LocalCore, client: Client, error: str) -> int:
    job = await client.create("shell.run", name="db1/backup", queue="db1", payload=PAYLOAD)
    core.fire()
    core.fail(core.lease(core.open_session("db1-77", ("db1",)), ("db1",)), error=error)
    core.machine.commit()
    return job.id


async def test_a_failed_command_is_quoted_without_its_secrets(
    core: LocalCore, client: Client, receiver: Receiver
) -> None:
    # The alert's own copy of the error ends within the second password.
    head = "exit status 2, output:\ncorrect horse\n".ljust(293, "\n")
    await fail_a_command(core, client, f"{head}correct horse\n" + "line\n" * 500 + "5432 correct horse: No space left")
    (delivery,) = await deliver(core, client, 1, receiver.url)
    body = receiver.accepted[delivery.message_id]
    assert body["text"].splitlines() == [
        "[test] Alert: Job db1/backup has a dead letter. Worker db1-77, queue db1.",
        "```",
        "$ backup …",
        "exit status 2, output:",
        *["line"] * 9,
        "5432 ***: No space left",
        "```",
    ]
    assert "correct" not in json.dumps(body)


async def test_the_output_of_a_deleted_job_is_not_sent(core: LocalCore, client: Client, receiver: Receiver) -> None:
    await client.delete(await fail_a_command(core, client, "exit status 2, output:\ncorrect horse"))
    await deliver(core, client, 2, receiver.url)
    assert len(receiver.accepted) == 2
    assert "correct" not in json.dumps(list(receiver.accepted.values()))


async def test_a_skipped_run_names_its_queue(core: LocalCore, client: Client, receiver: Receiver) -> None:
    await client.put_alert_rule("skips", AlertKind.SKIPPED, channels=["ops"])
    job = await client.create("shell.run", name="db1/backup", queue="db1", every=timedelta(days=1))
    for _ in range(2):
        core.now_ms += 1
        await client.trigger(job.id)
    (delivery,) = await deliver(core, client, 1, receiver.url)
    text = receiver.accepted[delivery.message_id]["text"]
    assert text == "[test] Alert: Job db1/backup skipped an occurrence (overlap). Queue db1."


@pytest.mark.parametrize(
    ("payload", "text", "masked"),
    [
        ({"env": {"MYSQL_PWD": 1234}}, "1234 of 51234", "*** of 51234"),
        ({"env": {"API_KEY": "a/b c+d"}}, "GET /?k=a%2Fb%20c%2Bd", "GET /?k=***"),
        ({"env": {"TLS_KEY": "first line\nsecond line"}}, "bad: second line", "bad: ***"),
        ({"env": {"A_TOKEN": "abcdefgh", "B_TOKEN": "efghijkl"}}, "abcdefghijkl", "***"),
        ({"env": {"DB": "postgres://app:s3cr%40t@db/x"}}, "wrong s3cr@t", "wrong ***"),
        ({"command": "PGPASSWORD='a b c' psql --password hunter2"}, "a b c, hunter2", "***, ***"),
        ({"command": "mysqldump -u root -phunter2 db; curl -u ann:sesame x"}, "hunter2 sesame", "*** ***"),
        (
            {"command": "sshpass -p 'a b' ssh x; redis-cli -a sesame", "env": {"DBPW": "xyz"}},
            "a b sesame xyz",
            "*** *** ***",
        ),
        ({"command": 'sh -c "mysql -phunter2" && curl "http://x/?key=ses4me"'}, "hunter2 ses4me", "*** ***"),
        ({"env": {"PASSWORD": "unguessable"}}, "the end of its output:\nssable x", "the end of its output:\n… x"),
        ({}, "cannot reach redis://:p@ss@cache:6379/0", "cannot reach redis://:***@cache:6379/0"),
        ({}, "url=https://x/?access_token=abc123&page=2", "url=https://x/?access_token=***&page=2"),
        ({}, "DB_\x1b[01;31m\x1b[KPASSWORD\x1b[m\x1b[K=hunter2", "DB_PASSWORD=***"),
        ({}, '\x1b[34;1m"token"\x1b[0m: \x1b[0;32m"hunter2"\x1b[0m', '"token": "***"'),
        ({"env": {"PASSWORD": "hunter2"}}, "hun\x1b[1mter\x1b[m2 h\0u\0n\0t\0e\0r\x002", "*** ***"),
        ({}, "db:\n  password: hunter2\r\nSecret = 'a b'", "db:\n  password: ***\nSecret = '***'"),
        ({}, "token: not found\npassword_file: pw.txt\nauth = off", None),
        ({}, "> Authorization: Basic YW5uOnNlc2FtZQ==", "> Authorization: Basic ***"),
        ({"env": {"PGPASSFILE": "/etc/pgpass", "USE_TOKEN": "1"}}, "/etc/pgpass: status 1", None),
        ({"command": "pg_dump --no-password shop"}, "shop: password authentication failed at http://db:80/a@b", None),
    ],
)
def test_secrets_are_masked_and_other_text_stays(payload: object, text: str, masked: str | None) -> None:
    assert Redactor(json.dumps(payload).encode()).mask(text) == (masked or text)


def test_output_is_bounded_and_cannot_mention_or_format() -> None:
    alert = Alert(job_id=1, queue="db1", message="Job <!here> has a dead letter.")
    output = "x" * 9_000 + "\n```\n\x1b[31m<!channel> @all x@everyone [a](http://b) =?utf-8?q?x?= root@db1"
    texts = Texts("c", AlertDelivery(type="alert.raised", alert=alert), Details("w", "exit status 1", output))
    chat = texts.for_chat()
    assert [part for part in ("<", "@all", "@everyone", "](", "\x1b", "[31m") if part in chat] == []
    assert (chat.count("`"), len(chat) < 1_000) == (6, True)
    assert texts.subject().endswith("= ?utf-8?q?x?= root@db1")
