"""When a run has left its journal, and which failures it has not handled."""

import pytest

from raftsched.client.flows.failures import Failures
from raftsched.client.flows.journal import PATCH, STEP, WAIT, Identity, Journal
from raftsched.v1.child_pb2 import JOURNAL_OUTCOME_DONE, JOURNAL_OUTCOME_FAILED, JournalEntry


def journal_of(words: str) -> Journal:
    """Each word is a name with flags: ! failed, h handled, | concurrent, ^ nested, + a patch instead of a step."""
    return Journal(
        [
            JournalEntry(
                type=PATCH if "+" in flags else STEP,
                name=name,
                outcome=JOURNAL_OUTCOME_FAILED if "!" in flags else JOURNAL_OUTCOME_DONE,
                handled="h" in flags,
                concurrent="|" in flags,
                nested="^" in flags,
            )
            for name, *flags in words.split()
        ]
    )


@pytest.mark.parametrize(
    ("entries", "reached", "before_x", "at_return"),
    [
        ("", "", None, None),
        ("a b", "ba", None, None),
        ("a b c", "ac", "b", "b"),
        ("a x! b", "a", None, "b"),
        ("a!h b", "b", "a", "a"),
        ("a! b", "b", None, None),
        ("a b!", "a", None, "b"),
        ("a b!", "az", None, None),
        ("a p+", "a", None, None),
        ("a b| c|^", "ab", None, None),
        ("a b| c|", "ab", None, "c"),
        ("a| b c|", "ab", None, "c"),
    ],
)
def test_the_missed_entry(entries: str, reached: str, before_x: str | None, at_return: str | None) -> None:
    journal = journal_of(entries)
    for name in reached:
        journal.reach(Identity(STEP, name))
    missed = journal.missed_before(Identity(STEP, "x")), journal.missed_at_return()
    assert [entry and entry.name for entry in missed] == [before_x, at_return]


def test_only_unreached_patches_before_a_call_are_passed_over() -> None:
    journal = journal_of("p+ q+ a r+")
    journal.reach(Identity(PATCH, "p"))
    assert [entry.name for entry in journal.patches_passed_over(Identity(STEP, "a"))] == ["q"]
    assert [entry.name for entry in journal.patches_passed_over(None)] == ["q", "r"]


@pytest.mark.parametrize(
    ("raised", "expected"),
    [
        ("step", (set(), set())),
        ("wrapped", ({"beside"}, set())),
        ("earlier child", (set(), set())),
        ("latest child", (set(), {2})),
        ("timeout", (set(), set())),
        ("other", (set(), set())),
    ],
)
def test_the_unhandled_failures(raised: str, expected: object) -> None:
    errors = {name: ValueError() for name in ("step", "wrapped", "earlier child", "latest child", "timeout", "other")}
    errors["wrapped"].__cause__ = ExceptionGroup("", [beside := ValueError()])
    errors["other"].__context__ = errors["step"]
    failures = Failures()
    failures.add_step(errors["step"], Identity(STEP, "early"), is_concurrent=False, is_remembered=False)
    failures.add_timeout(errors["timeout"], Identity(WAIT), is_remembered=False)
    failures.add_child(errors["earlier child"], 1)
    failures.calls += 1
    failures.add_step(beside, Identity(STEP, "beside"), is_concurrent=True, is_remembered=False)
    failures.add_child(errors["latest child"], 2)
    assert failures.unhandled(errors[raised]) == expected
