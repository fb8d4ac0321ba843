"""A worker serves the output of its handlers to viewers, and sends the cluster checkpoints and both ends of it."""

import time
from pathlib import Path

from raftsched.v1 import worker_pb2
from raftsched.v1.worker_pb2 import OUTPUT_KIND_CHECKPOINT, OUTPUT_KIND_DISCARD, OUTPUT_KIND_FINAL
from tests.conformance.rules import rule
from tests.conformance.running import running
from tests.conformance.worker_cluster import StartCluster, WorkerCluster
from tests.unit.client.scripted_cluster import Entry

KIB = 1 << 10
# About 200 KiB. Most of the bytes are inside a character, so a careless cut breaks one.
LINES = [f"{number} {'€😀' * 70}\n" for number in range(400)]
WHOLE = "".join(LINES).encode()
# Each masked text, with the password that it had.
URLS = {
    "dumping postgresql://shop:***@db.example.org/shop\n": "k3Jd8sPq2mZx7Lw9",
    "['redis://:***@a:6379/0', 'amqp://ann@example.org:***@b']": "p@ss:w'rd",
    "mysql://root:***@db.example.org": "12a/b+c==",
    "jdbc:postgresql://db/shop?password=***&user=ann&password=***": "hunter2",
    "jdbc:sqlserver://db:1433;user=ann@example.org;password=***;encrypt=true": "a&b@c",
    "Password=***;Server=db and Server=db; Password=*** and db?Password=***": "hunter2",
    "host=db user=u password=*** dbname=x, (user=u password=*** and password=*** host=db": "hunter2",
    "dbname=x password=***\npassword=*** port=5432 PGPASSWORD=*** psql": r"'a b\'c'",
    "PGPASSWORD=*** psql, or export PGPASSWORD=***": "hunter2",
    "env PGPASSWORD=*** psql": '"a b"',
    "connect(host=host, password=password, user=user) a password=word for user=annabelle_1": "",
    "DSN=shop;PWD=***;UID=ann": "{a;b}",
    "http://h:8080?email=a@b http://h?to=mailto:a@b connect(password=password) Wrong Password": "",
    "cut off at postgresql://shop:***": "k3Jd8sPq2m",
    'https://example.org:8443/@ann {"a":"http://b:80","c":"d@e"} http://[::1]:80/f@g http://example.org': "",
    "listening on http://example.org:8080": "",
}


def is_about(text: str, size_bytes: int) -> bool:
    """Whether the text has this size, except for characters that did not fit."""
    return size_bytes - 8 < len(text.encode()) <= size_bytes


def is_in_place(chunk: worker_pb2.OutputChunk) -> bool:
    return WHOLE.startswith(chunk.text.encode(), chunk.offset)


async def first_note(cluster: WorkerCluster, entry: Entry, *kinds: int) -> worker_pb2.Note:
    await cluster.until(lambda: cluster.output_notes(entry, *kinds))
    return cluster.output_notes(entry, *kinds)[0]


async def until_kept(cluster: WorkerCluster, text: str, *entries: Entry) -> None:
    def is_kept(entry: Entry) -> bool:
        return text in [note.output for note in cluster.output_notes(entry, OUTPUT_KIND_FINAL)]

    await cluster.until(lambda: all(map(is_kept, entries)))


@rule("W56", "W59")
async def test_a_failure_keeps_both_ends_of_its_output(start_cluster: StartCluster) -> None:
    token = "the-token-of-this-worker"
    async with start_cluster(variables={"RAFTSCHED_TOKEN": token}) as cluster:
        long = await cluster.write(*LINES)
        note = await first_note(cluster, long, OUTPUT_KIND_FINAL)
        assert is_about(note.output_head, 16 * KIB)
        assert is_about(note.output, 48 * KIB)
        head, tail = note.output_head.encode(), note.output.encode()
        assert (WHOLE[: len(head)], WHOLE[len(head) + note.omitted_bytes :]) == (head, tail)

        short = await cluster.write("a ", token[:9], token[9:], " b ", *token, " in order")
        note = await first_note(cluster, short, OUTPUT_KIND_FINAL)
        assert (note.output_head + note.output, note.omitted_bytes) == ("a *** b *** in order", 0)


@rule("W16")
async def test_the_password_of_a_url_is_masked_wherever_the_writes_end(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        for masked, password in URLS.items():
            text = masked.replace("***", password)
            for pieces in ([text], [*text]):
                note = await first_note(cluster, await cluster.write(*pieces), OUTPUT_KIND_FINAL)
                assert note.output_head + note.output == masked


@rule("W57")
async def test_a_viewer_reads_a_running_and_an_ended_attempt_through_any_node(start_cluster: StartCluster) -> None:
    async with start_cluster(nodes=2) as cluster:
        assert all(hello.serves_output for hello in cluster.all_messages("hello"))
        [silent] = await cluster.hold()
        assert not (await cluster.read_output(silent)).is_known

        entry = await cluster.write(*LINES, waits=True, last="the end", then="return")
        head = await cluster.first_output(entry)
        assert (head.offset, head.size, head.has_ended) == (0, len(WHOLE), False)
        assert is_about(head.text, 16 * KIB)
        tail = await cluster.read_output(entry, stream=1, offset=len(head.text.encode()))
        assert is_about(tail.text, 48 * KIB)
        part = await cluster.read_output(entry, offset=tail.offset, max_bytes=KIB)
        assert (part.offset, is_about(part.text, KIB)) == (tail.offset, True)
        recent = await cluster.read_output(entry, from_end=True, max_bytes=KIB)
        assert (recent.offset + len(recent.text.encode()), is_about(recent.text, KIB)) == (len(WHOLE), True)
        assert all(map(is_in_place, (head, tail, part, recent)))
        nothing = await cluster.read_output(entry, offset=len(WHOLE))
        assert (nothing.is_known, nothing.offset, nothing.text) == (True, len(WHOLE), "")
        assert not (await cluster.read_output(entry, token=entry.token + 1)).is_known

        cluster.gate.touch()
        await cluster.succeed_once([entry])
        last = await cluster.read_output(entry, stream=1, offset=len(WHOLE))
        assert (last.text, last.size, last.has_ended) == ("the end", len(WHOLE) + 7, True)


@rule("W58", "W59")
async def test_checkpoints_take_turns_and_end_with_a_final_note_or_a_discard(worker: list[str], tmp_path: Path) -> None:
    async with WorkerCluster() as cluster, running(worker, cluster.addresses, SLOTS="6") as cluster.program:
        cluster.gate = tmp_path / "gate"
        began_s = time.monotonic()
        failing = await cluster.write(*LINES, waits=True)
        kept = await cluster.write("kept\n", handler="write.keep", waits=True, then="return")
        dropped = [await cluster.write("dropped\n", waits=True, then=then) for then in ("return", "snooze") * 2]
        entries = [failing, kept, *dropped]

        # Load can only delay a checkpoint, so lower bounds are safe.
        await cluster.until(lambda: any(map(cluster.output_notes, entries)))
        assert time.monotonic() - began_s > 1.5
        await cluster.until(lambda: all(map(cluster.output_notes, entries)))
        assert time.monotonic() - began_s > 3
        checkpoint = cluster.output_notes(failing, OUTPUT_KIND_CHECKPOINT)[0]
        assert is_about(checkpoint.output, 4 * KIB)
        assert (checkpoint.output_head, checkpoint.output.encode()) == ("", WHOLE[checkpoint.omitted_bytes :])

        cluster.gate.touch()
        await cluster.until(
            lambda: all(cluster.output_notes(one, OUTPUT_KIND_FINAL, OUTPUT_KIND_DISCARD) for one in entries)
        )
        endings = [cluster.output_notes(entry)[-1].output_kind for entry in entries]
        assert endings == [OUTPUT_KIND_FINAL] * 2 + [OUTPUT_KIND_DISCARD] * 4
        assert cluster.output_notes(kept)[-1].output == "kept\n"


@rule("W59")
async def test_a_stopped_handler_keeps_its_output_even_if_it_never_ends(start_cluster: StartCluster) -> None:
    async with start_cluster() as cluster:
        success = await cluster.write("fine\n", then="return")
        await cluster.succeed_once([success])
        replaced, cancelled = [await cluster.write("begun\n", waits=True, last="cleaned up\n") for _ in range(2)]
        replaced.state = "CANCELLED"
        cluster.cancel(replaced, "REPLACED")
        cluster.cancel(cancelled)
        await until_kept(cluster, "begun\n", replaced)
        timed_out = await cluster.write("begun\n", waits=True, last="cleaned up\n", run_timeout_ms=1_000)
        assert (await cluster.failure_of(timed_out)).error_class == "raftsched.RunTimeout"
        cluster.gate.touch()
        await until_kept(cluster, "begun\ncleaned up\n", replaced, cancelled, timed_out)
        assert not cluster.output_notes(success, OUTPUT_KIND_FINAL)


@rule("W34", "W59")
async def test_a_handler_that_a_shutdown_stops_keeps_its_output(start_cluster: StartCluster) -> None:
    async with start_cluster(variables={"GRACE_MS": "1"}) as cluster:
        entry = await cluster.write("begun\n", waits=True)
        [polite] = await cluster.hold()
        cluster.program.process.terminate()
        await cluster.stopped(polite, "SHUTDOWN")
        cluster.gate.touch()
        assert (await cluster.failure_of(entry)).error_class == "raftsched.Shutdown"
        await until_kept(cluster, "begun\n", entry)
