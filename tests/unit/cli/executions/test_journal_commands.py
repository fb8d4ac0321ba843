"""Journals and replays on the command line."""

import re

import pytest

from raftsched.client import App, Context, InvalidField, JobSpec
from raftsched.testing import LocalCluster
from tests.unit.cli import flows
from tests.unit.cli.flows import cli, part, repeated_by_replay, run, why

cluster = flows.cluster


def test_a_journal_is_shown_with_its_tree(cluster: LocalCluster) -> None:
    run(cluster, "step fail, step bill, spawn a b fail wait, await paid void")
    text = cli.text("job", "journal", "flow", "--children", "3")
    expected = [
        ("0 step fail", "FAILED, handled", r"[red]no\x1b[2J mailbox"),
        ("1 step bill", "DONE", '"bill"'),
        ("2 spawn s2", "4 (1 unfinished, 2 succeeded, 1 failed)"),
        ("  job 2 part", "SUCCEEDED", '"a"'),
        ("  job 4 part", "DEAD_LETTER ", "mailbox"),
        ("  job 5 part", "ACTIVE"),
        ('    0 wait for "packed"', "PENDING"),
        ("  and 1 more",),
        ('3 wait for "paid" or "void"', "PENDING", "#", "times out"),
    ]
    for line, (label, *words) in zip(text.splitlines()[-len(expected) :], expected, strict=True):
        assert line.startswith(label), text
        assert all(word in line for word in words), text
    shown = cli.document("execution", "journal", "1")
    assert shown["execution"]["waiting"]["other_signals"] == ["void"]
    assert shown["entries"][1]["entry"]["value"] == "bill"
    assert shown["entries"][2]["children"][3]["entries"][0]["entry"]["signals"] == ["packed"]
    assert "job 2" not in cli.text("execution", "journal", "1", "--depth", "0")
    assert "4; see `raftsched execution journal 1`" in cli.text("execution", "get", "1")
    assert cli.text("job", "journal", "2").endswith("no entries\n")
    assert "one of the signals" in why("WAITS_FOR_SIGNAL", '"paid" or "void"')


def test_a_wait_is_shown_neither_as_an_end_nor_as_pending_after_a_cancel(cluster: LocalCluster) -> None:
    run(cluster, "await paid")
    assert "\nsuspended " in cli.text("execution", "get", "1")
    cli.text("job", "cancel", "flow")
    assert "no outcome" in cli.text("job", "journal", "flow").splitlines()[-1]


def test_a_loop_is_shown_with_its_rounds(cluster: LocalCluster) -> None:
    def follow(ctx: Context) -> None:
        ctx.sleep(60)
        ctx.continue_as_new(JobSpec("follow"))

    (app := App(queues=["feeds"])).handler("follow")(follow)
    cluster.add_worker(app)
    cluster.client.create("follow", queue="feeds")
    cluster.run_until_idle()
    assert not any("rounds" in cli.text("execution", command, "1") for command in ("get", "journal"))
    cluster.advance(150)
    assert all(
        re.search(r"\nearlier rounds +2\n", cli.text("execution", command, "1")) for command in ("get", "journal")
    )


def test_a_sleep_is_shown_with_its_end_and_takes_no_signal(cluster: LocalCluster) -> None:
    run(cluster, "sleep, retry")
    assert "signal" not in why("SNOOZED", "sleeps until", "in 1m")
    assert "\nruns again " in cli.text("execution", "get", "1")
    cluster.advance(60)
    assert "signal" not in why("BACKOFF", "sleeps until", '"parse" again', "ValueError: invalid literal")
    text = cli.text("job", "journal", "flow")
    first, _, pause = text.splitlines()[-3:]
    assert (first.split()[:4], "signal" in text) == (["0", "sleep", "nap", "DONE"], False)
    assert all(words in pause for words in ("2 sleep before retrying parse", "PENDING", "ends at"))
    for name in ("raftsched.sleep", "raftsched.sleep/parse"):
        with pytest.raises(InvalidField, match="reserved"):
            cluster.client.signal(1, name)
    assert cluster.client.signal(1, "raftsched.sleepy")


def test_an_update_lists_only_the_changed_settings_of_a_parent(cluster: LocalCluster) -> None:
    run(cluster, "spawn a, join, raise")
    changes = cli.text("job", "update", "flow", "--label", "team=mail").splitlines()[1:]
    assert changes == ["  labels: none -> team=mail"]


def test_a_long_journal_is_shown_in_parts(cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    def shown(*options: str) -> dict[int, int]:
        entries = cli.document("execution", "journal", "1", *options)["entries"]
        return {one["entry"]["position"]: len(one["children"]) for one in entries}

    monkeypatch.setattr("raftsched.cli.executions.timeline._MAX_NESTED_ROWS", 2)
    run(cluster, "spawn fail, spawn a, spawn b, spawn c")
    assert shown() == {0: 1, 1: 0, 2: 0, 3: 1}
    assert shown("--limit", "2") == {2: 1, 3: 1}
    assert shown("--limit", "1", "--start", "1") == {1: 1}
    assert shown("--start", "9" * 15) == {}
    assert "showing 2 of 4 entries" in cli.run("execution", "journal", "1", "--limit", "2").stderr
    assert cli.text("job", "journal", str(part.using(delay=60).send("a").job_id)) == "the job has not run yet\n"


def test_a_handled_child_is_shown_as_such_and_not_replayed_with_all(cluster: LocalCluster) -> None:
    run(cluster, "spawn fail, catch, step b, await paid")
    assert "DEAD_LETTER, handled" in cli.text("execution", "journal", "1")
    assert "handled: " in cli.text("execution", "tree", "1", "--failed")
    assert "dead-letter discard 2" in why("FAILED", job=2)
    assert "has handled" in cli.run("dead-letter", "replay", "--all").stdout


@pytest.mark.parametrize("selection", ["1", "--all", "--handler strict --yes --wait"])
def test_a_replay_afresh_repeats_everything(cluster: LocalCluster, selection: str) -> None:
    run(cluster, "step a, spawn b, join, raise")
    options = [*selection.split(), "--afresh"]
    assert "either --afresh or" in cli.run("dead-letter", "replay", *options, "--keep-progress").stderr
    assert repeated_by_replay(cluster, *options) == ["a", "b"]
    assert "afresh" in cli.text("audit")
