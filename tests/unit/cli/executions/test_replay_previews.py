"""A replay from a step or a wait, and the warnings that lead to it, through real handlers."""

import json
import os
import pty
import re
import sys
from contextlib import redirect_stderr
from dataclasses import replace

import pytest

from raftsched.cli.main import main
from raftsched.client import InvalidField, JobSpec, Node, RetryPolicy, SignalConflict
from raftsched.testing import LocalCluster
from tests.unit.cli import flows
from tests.unit.cli.flows import cli, repeated_by_replay, run, why

cluster = flows.cluster


def test_a_stored_error_is_named_and_the_finished_steps_are_listed_first(cluster: LocalCluster) -> None:
    run(cluster, "step charge, compensate")
    advice = why("FAILED")
    assert 'only repeat the stored error of the step "fail"' in advice
    assert "are not undone" in advice
    assert advice.endswith("dead-letter replay 1 --from fail")
    assert "--from fail" in cli.text("dead-letter", "replay", "1", "--dry-run")
    assert "stored error" in cli.run("dead-letter", "replay", "1").stderr
    cluster.run_until_idle()

    options = ("dead-letter", "replay", "2", "--from", "fail")
    assert cli.document(*options, "--dry-run")["previews"][0]["finished_steps"] == ["undo"]
    unconfirmed = cli.run(*options)
    assert "  undo\n" in unconfirmed.stderr
    assert "begin at that earlier step" in unconfirmed.stderr
    assert not cluster.client.get_execution(2).replayed_as
    assert repeated_by_replay(cluster, *options[2:], "--yes") == ["fail", "undo"]
    assert repeated_by_replay(cluster, *options[2:]) == []
    assert "from_entry" in cli.text("audit")


@pytest.mark.parametrize(
    ("actions", "suggested"),
    [
        ("await ok, step fail, step invoice, raise", "fail"),
        ("step fail, await ok, step release, raise", "ok"),
        ("await ok, call KeyError", "ok"),
        ("step fail, await ok, call ConnectionError", ""),
        ("await ok, step a, throw ConnectionError", ""),
        ("step a, sleep, call KeyError", ""),
    ],
)
def test_a_possible_cause_is_named_unless_a_service_is_down(
    cluster: LocalCluster, actions: str, suggested: str
) -> None:
    flows.strict.using(retry=RetryPolicy(max_attempts=1)).send(actions.split(", ")).signal("ok", "bad")
    cluster.advance(100)
    preview = cluster.client.preview_replay(1)
    assert preview.suggested_entry == suggested
    assert preview.warning.startswith("a possible cause") if suggested else not preview.warning


@pytest.mark.parametrize(
    ("options", "forgotten"),
    [("--from draft --yes", "first second"), ("--from second", "second"), ("--afresh", "first second")],
)
def test_forgetting_a_wait_forgets_its_signal(cluster: LocalCluster, options: str, forgotten: str) -> None:
    run(cluster, "step draft, await first, await second, raise")
    for name in ("first", "second", "unawaited"):
        cluster.client.signal(1, name, "bad")
    cluster.run_until_idle()
    assert why("FAILED").endswith("--from second")
    said = cli.run("dead-letter", "replay", "1", *options.split()).stderr
    assert re.findall(r'forgets the signal "(\w+)"', said) == forgotten.split()
    for name in forgotten.split():
        cluster.run_until_idle()
        why("WAITS_FOR_SIGNAL", name)
        cluster.client.signal(1, name, "good")
    with pytest.raises(SignalConflict):
        cluster.client.signal(1, "unawaited", "good")
    cluster.run_until_idle()
    first = "good" if "first" in forgotten else "bad"
    assert [entry.value for entry in cluster.client.journal(2)] == ["draft", first, "good"]


def change_payload(actions: str) -> None:
    cli.text("job", "update", "1", "--payload", json.dumps({"actions": actions.split(", ")}))


@pytest.mark.parametrize(
    ("options", "repeated"),
    [
        ("1 --continue", ["c"]),
        ("--all --continue", ["c"]),
        ("--like 1 --yes --continue", ["c"]),
        ("1 --from b --yes", ["b", "c"]),
        ("1 --afresh", ["a", "b", "c"]),
    ],
)
def test_a_changed_payload_needs_a_choice(cluster: LocalCluster, options: str, repeated: list[str]) -> None:
    run(cluster, "step a, step b, raise")
    change_payload("step a, step b, step c")
    for selection in ("1", "1 --dry-run", "1 --keep-progress", "--all", "--like 1 --yes"):
        refused = cli.run("dead-letter", "replay", *selection.split())
        assert "--continue" in refused.stdout + refused.stderr, selection
    assert why("FAILED").endswith("dead-letter replay 1 --continue")
    assert repeated_by_replay(cluster, *options.split()) == repeated


def test_the_preview_of_a_start_over_says_that_children_run_again(cluster: LocalCluster) -> None:
    run(cluster, "spawn charge, join, raise")
    preview = cli.text("dead-letter", "replay", "1", "--afresh", "--dry-run")
    assert "children run again" in preview
    assert "no finished step" not in preview
    assert repeated_by_replay(cluster, "1", "--afresh") == ["charge"]


@pytest.mark.parametrize("options", ["--from ok --yes", "--afresh"])
def test_no_signal_for_the_old_payload_counts_for_the_new_one(cluster: LocalCluster, options: str) -> None:
    run(cluster, "step a, await ok, step b, raise")
    for name in ("ok", "early"):
        cluster.client.signal(1, name, "old")
    cluster.run_until_idle()
    change_payload("step a, await ok, step b, await early, await late")
    cluster.client.signal(1, "late", "new")
    for refused in ("--continue", "--from b --yes"):
        assert "got a signal" in cli.run("dead-letter", "replay", "1", *refused.split()).stderr
    assert why("FAILED").endswith("--from ok")
    assert "forgets 1 signal for the old payload" in cli.run("dead-letter", "replay", "1", *options.split()).stderr
    for name in ("ok", "early"):
        cluster.run_until_idle()
        why("WAITS_FOR_SIGNAL", name)
        cluster.client.signal(1, name, "new")
    cluster.run_until_idle()
    assert [entry.value for entry in cluster.client.journal(2)] == ["a", "new", "b", "new", "new"]


@pytest.mark.parametrize("options", ["", "--continue", "--afresh"])
def test_an_early_signal_is_outdated_too_if_the_flow_has_made_no_call(cluster: LocalCluster, options: str) -> None:
    flows.strict.send(["raise"]).signal("ok", "old")
    cluster.run_until_idle()
    assert not cli.run("dead-letter", "replay", "1", *options.split()).stderr
    cluster.run_until_idle()
    change_payload("await late, await ok, step pay")
    cluster.client.signal(1, "late", "new")
    assert "forgets 1 signal for the old payload" in cli.run("dead-letter", "replay", "2", *options.split()).stderr
    cluster.run_until_idle()
    why("WAITS_FOR_SIGNAL", "ok")
    cluster.client.signal(1, "ok", "new")
    cluster.run_until_idle()
    assert [entry.value for entry in cluster.client.journal(3)] == ["new", "new", "pay"]


def test_a_replay_from_a_wait_for_children_replays_the_handled_ones(cluster: LocalCluster) -> None:
    run(cluster, "spawn a fail, catch, step b, raise")
    assert repeated_by_replay(cluster, "1", "--from", "@1", "--yes") == ["b", "fail"]


@pytest.mark.parametrize(
    ("actions", "from_entry", "problem"),
    [
        ("step a, spawn b, join, raise", "a", "would forget the spawn in entry 1"),
        ("spawn wait, step a, cancel, raise", "a", "would forget the cancel"),
        ("step a, raise", "b", "is not in the journal"),
        ("step a, raise", "@1", "is not in the journal"),
        ("raise", "a", "has no steps or waits"),
    ],
)
def test_a_refused_replay_changes_nothing(cluster: LocalCluster, actions: str, from_entry: str, problem: str) -> None:
    run(cluster, actions)
    before = list(cluster.client.journal(1))
    with pytest.raises(InvalidField, match=problem):
        cluster.client.preview_replay(1, from_entry=from_entry)
    with pytest.raises(InvalidField, match=problem):
        cluster.client.replay([1], from_entry=from_entry)
    assert list(cluster.client.journal(1)) == before
    assert not cluster.client.get_execution(1).replayed_as


def test_a_replay_from_an_entry_takes_one_dead_letter(cluster: LocalCluster) -> None:
    run(cluster, "step a, raise")
    for selection in ("--all", "1 2", "1 --afresh", "--handler strict"):
        assert "--from" in cli.run("dead-letter", "replay", *selection.split(), "--from", "a").stderr
    for ids, afresh in (([1, 1], False), ([1], True)):
        with pytest.raises(InvalidField, match="from_entry"):
            cluster.client.replay(ids, afresh=afresh, from_entry="a")


def test_a_trigger_beside_a_dead_flow_leads_with_the_replay(cluster: LocalCluster) -> None:
    run(cluster, "step reserve, step charge, raise")
    warning = cli.run("job", "trigger", "1").stderr
    assert warning.index("dead-letter replay 1") < warning.index("finished steps: reserve, charge.")
    cluster.run_until_idle()
    cluster.client.discard([2])
    assert not cli.run("job", "trigger", "1").stderr


def answered_on_terminal(answer: bytes, *arguments: str) -> tuple[object, str]:
    """Runs a command whose input and errors are a terminal. Returns its exit code, and what the terminal shows."""
    keyboard, terminal = pty.openpty()
    with (
        open(keyboard, "r+b", buffering=0) as user,
        open(terminal) as typed,
        open(os.dup(terminal), "w") as screen,
        pytest.MonkeyPatch.context() as patch,
    ):
        user.write(answer)
        patch.setenv("RAFTSCHED_NODES", flows.ADDRESS)
        patch.setattr(sys, "stdin", typed)
        with redirect_stderr(screen), pytest.raises(SystemExit) as ended:
            main(arguments)
        print(end="\0", file=screen, flush=True)
        shown = b""
        while not shown.endswith(b"\0"):
            shown += user.read(4096)
    return ended.value.code, shown.decode()


@pytest.mark.parametrize(("answer", "starts"), [(b"y\n", True), (b"n\n", False), (b"\n", False), (b"\x04", False)])
def test_a_trigger_on_a_terminal_asks_before_it_repeats_steps(
    cluster: LocalCluster, answer: bytes, starts: bool
) -> None:
    run(cluster, "step charge, raise")
    code, shown = answered_on_terminal(answer, "job", "trigger", "1")
    assert shown.index("dead-letter replay 1") < shown.index("steps: charge.") < shown.index("Start a new run? [y/N]")
    cluster.run_until_idle()
    assert (code == 0, flows.effects) == (starts, ["charge"] * (1 + starts))


@pytest.mark.parametrize(("actions", "options"), [("step a", ""), ("raise", ""), ("step a, raise", "--json")])
def test_a_trigger_asks_only_beside_a_dead_flow_and_never_with_json(
    cluster: LocalCluster, actions: str, options: str
) -> None:
    run(cluster, actions)
    code, shown = answered_on_terminal(b"n\n", *options.split(), "job", "trigger", "1")
    assert (code, "new run?" in shown) == (0, False)


def test_a_workflows_trigger_leads_with_the_replay_of_its_dead_flow(cluster: LocalCluster) -> None:
    nightly = replace(flows.strict.prepare(["step charge", "raise"]).spec, cron="0 2 29 2 *")
    cluster.client.create_workflow([Node("pay", nightly), Node("mail", JobSpec("mail"), depends_on=["pay"])])
    assert not cli.run("workflow", "trigger", "1").stderr
    cluster.advance(1)
    assert answered_on_terminal(b"n\n", "workflow", "trigger", "1")[0] != 0
    warning = cli.run("workflow", "trigger", "1").stderr
    assert warning.index("dead-letter replay 1") < warning.index("finished steps: charge.")
    cluster.advance(1)
    assert flows.effects == ["charge", "charge"]
