"""What `why` says about journals, and whether a replay then does what it said."""

import pytest

from raftsched.client import App, KeyBusy, current_context
from raftsched.client.flows.run import Run
from raftsched.testing import LocalCluster
from tests.unit.cli import flows
from tests.unit.cli.flows import cli, repeated_by_replay, run, why

cluster = flows.cluster


def test_a_success_keeps_its_warning(cluster: LocalCluster) -> None:
    run(cluster, "await s1, await s1 s2")
    cluster.client.signal(1, "s1")
    cluster.run_until_idle()
    warning = cli.document("execution", "get", "1")["journal"]["warning"]
    assert "s1" in warning
    why("SUCCEEDED JOURNAL_WARNING")
    for command in ("why", "why --execution", "execution get", "execution journal"):
        assert warning in cli.text(*command.split(), "1")


def test_a_mismatch_is_explained(cluster: LocalCluster) -> None:
    run(cluster, "leave, spawn a, join")
    remedy = why("FAILED", "s1")
    assert all(word in remedy for word in ("roll its code back", "patched", "--afresh"))


@pytest.mark.parametrize(
    ("actions", "reasons"),
    [("poll, await done", "WAITS_FOR_SIGNAL SIGNAL_TOO_LATE"), ("poll, await paid", "SUCCEEDED")],
)
def test_a_signal_is_late_unless_a_later_wait_gets_it(cluster: LocalCluster, actions: str, reasons: str) -> None:
    run(cluster, actions)
    why("WAITS_FOR_SIGNAL")
    cli.text("job", "signal", "1", "paid")
    cluster.run_until_idle()
    why(reasons)


def test_a_handler_that_snoozes_after_a_reminder_is_told_to_wait_again(
    cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Only an earlier worker lets such a snooze through.
    monkeypatch.setattr(Run, "_check_snooze", lambda *_: None)
    run(cluster, "poll, step remind, snooze")
    cli.text("job", "signal", "1", "paid")
    assert "A snooze does not repeat that wait" in cli.text("why", "1")


@pytest.mark.parametrize(
    ("actions", "advice", "repeated"),
    [
        ("step a, raise", "continues the journal", []),
        ("spawn a fail, join", "also replays their dead letters", ["fail"]),
        ("spawn fail, catch, step b, raise", "stay failed", []),
        ("spawn wait, cancel, raise", "stay failed", []),
        ("step a, await paid", "with a new timeout", []),
    ],
)
def test_a_replay_does_what_why_says(cluster: LocalCluster, actions: str, advice: str, repeated: list[str]) -> None:
    run(cluster, actions)
    cluster.advance(61)
    assert advice in why("FAILED")
    assert repeated_by_replay(cluster, "1") == repeated


def test_a_lost_result_points_to_its_step(cluster: LocalCluster) -> None:
    run(cluster, "step a, lose, step b")
    advice = why("FAILED")
    assert '"large" has taken effect' in advice
    assert advice.endswith("dead-letter replay 1 --from large")


def test_a_step_that_an_earlier_worker_must_leave_is_explained() -> None:
    app = App([flows.ADDRESS])

    @app.task
    def earlier() -> None:
        current_context().step("reserve", str)
        raise KeyBusy(f"{current_context().idempotency_key}/step/charge")

    with LocalCluster(app) as cluster:
        earlier.send()
        cluster.run_until_idle()
        assert "Upgrade the workers" in cli.text("why", "1")
