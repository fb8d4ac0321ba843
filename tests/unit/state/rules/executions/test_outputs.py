"""An attempt keeps both ends of its output within bounds, and checkpoints never outlive what supersedes them."""

from itertools import permutations
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsched.dispatch.worker_messages import note_commands
from raftsched.internal.v1.command_pb2 import CloseSession, Evict, KeepNotes, RetryNow
from raftsched.model import limits
from raftsched.model.errors import ProtocolViolation, ResultRemoved
from raftsched.state.queries.executions import get_execution, get_result, output_of
from raftsched.state.queries.history_survey import HistorySurvey
from raftsched.state.results import Acknowledged
from raftsched.store.executions.output_rows import TRUNCATION_NOTICE
from raftsched.v1.worker_pb2 import OUTPUT_KIND_CHECKPOINT, OUTPUT_KIND_DISCARD, OUTPUT_KIND_FINAL, Note, OutputKind
from tests.unit.state.support.machines import Node, ack_command
from tests.unit.state.support.parents import CHILDREN, Parent
from tests.unit.state.support.sealed import SealedNode

MIB = limits.LONG_OUTPUT_MAX_BYTES
LONG = "a line with é\n" * (MIB // 16)


def send(node: Node, token: int, kind: OutputKind, text: str, execution: int = 1) -> None:
    note = Note(token=token, execution_id=execution, output=text, output_kind=kind)
    for command, _ in note_commands([note], "notes"):
        node.want(Acknowledged, command.keep_notes)


def shown(node: Node, token: int, execution: int = 1) -> str:
    return output_of(node.machine.view(), execution, token)


def test_the_order_of_checkpoints_and_final_notes_does_not_matter(node: Node) -> None:
    notes = [(OUTPUT_KIND_CHECKPOINT, "a"), (OUTPUT_KIND_CHECKPOINT, "ab"), (OUTPUT_KIND_FINAL, "abc")]
    orders = [*permutations(notes[:2]), *permutations([*notes, (OUTPUT_KIND_DISCARD, "")])]
    leased = node.run(node.open_session(), len(orders))
    for execution, order in zip(leased.executions, orders, strict=True):
        for kind, text in order:
            send(node, leased.token, kind, text, execution)
        assert shown(node, leased.token, execution) == max(text for _, text in order)


def test_a_lost_lease_keeps_its_last_checkpoint_and_takes_no_later_one(node: Node) -> None:
    token = node.run(session := node.open_session(), 1).token
    send(node, token, OUTPUT_KIND_CHECKPOINT, "a")
    node.do(CloseSession(session=session))
    send(node, token, OUTPUT_KIND_CHECKPOINT, "ab")
    node.ack(node.lease(node.open_session()).token, [1])
    assert shown(node, token) == "a"


def test_a_success_leaves_no_checkpoint_with_or_without_its_discard(node: Node) -> None:
    token = node.run(node.open_session(), 4).token
    for execution in (1, 2, 4):
        send(node, token, OUTPUT_KIND_CHECKPOINT, "a", execution)
    send(node, token, OUTPUT_KIND_DISCARD, "", 1)
    assert shown(node, token) == ""
    send(node, token, OUTPUT_KIND_FINAL, "kept", 2)
    node.ack(token, [1, 2, 3, 4])
    send(node, token, OUTPUT_KIND_CHECKPOINT, "late", 4)
    assert (len(node.table("outputs")), shown(node, token, 2)) == (1, "kept")


def test_only_the_newest_attempts_keep_long_output_and_all_show_8_kib(node: Node) -> None:
    tokens = [node.run(session := node.open_session(), 1, max_attempts=20).token]
    for _ in range(6):
        send(node, tokens[-1], OUTPUT_KIND_FINAL, LONG)
        node.fail(tokens[-1], [1])
        node.do(RetryNow(execution=1))
        tokens.append(node.lease(session).token)
    assert [len(row) > MIB // 2 for _, row in node.table("outputs")] == [False] * 3 + [True] * 3
    (text,) = {shown(node, token) for token in tokens[:-1]}
    assert text.startswith(TRUNCATION_NOTICE + "a line")
    assert 8_000 < len(text.encode()) <= limits.OUTPUT_MAX_BYTES


@pytest.mark.parametrize("succeeds", [True, False])
def test_the_size_budget_counts_long_output_and_cuts_it_first(node: Node, succeeds: bool) -> None:
    token = node.run(node.open_session(), 1, max_attempts=1).token
    send(node, token, OUTPUT_KIND_FINAL, LONG)
    (node.ack if succeeds else node.fail)(token, [1])
    node.advance(10_000)
    before, view = shown(node, token), node.machine.view()
    survey = HistorySurvey(view, stored=1, newest=1, old_until_ms=node.machine.now_ms)
    assert survey.advance(view)
    assert [stage.large_only for stage, size in survey.sizes.items() if size.old_bytes > MIB // 2] == [True]
    node.do(Evict(limit=10, executions=10, value_bytes=MIB, min_age_ms=1, large_only=True))
    assert [len(row) < 9_000 for _, row in node.table("outputs")] == [True]
    assert get_execution(node.machine.view(), 1)
    assert shown(node, token) == before


def succeed(node: Node, token: int, output: str, result: bytes, execution: int = 1) -> None:
    send(node, token, OUTPUT_KIND_FINAL, output, execution)
    ack = ack_command(token, [execution])
    ack.blocks[0].results.append(result)
    node.do(ack)


def evict_large_values(node: Node) -> None:
    node.advance(10_000)
    node.do(Evict(limit=10, executions=10, value_bytes=9 * MIB, min_age_ms=1, large_only=True))


END = LONG.encode()[-60_000:]


@pytest.mark.parametrize(
    ("output", "result", "is_shared"),
    [
        (END.decode(), END, True),
        (LONG, END, True),
        (LONG, b"[the end of 983,040 bytes of output]\n" + END[5:], True),
        (LONG, END[:-1], False),
        (LONG, b"a\nb" + END, False),
        (LONG, END[END.index(b"\xa9") :], True),
        (END.decode(), LONG.encode()[-61_000:], False),
        (END.decode() + "\ufffd", END + b"\xff", False),
        (END.decode() + "***", END + b"abc", False),
    ],
    ids=range(9),
)
def test_a_result_that_ends_the_output_is_stored_once(node: Node, output: str, result: bytes, is_shared: bool) -> None:
    succeed(node, node.run(node.open_session(), 1).token, output, result)
    assert get_result(node.machine.view(), 1) == (result, 0)
    assert (sum(len(piece) for _, piece in node.table("execution_values")) < 100) == is_shared


def test_the_size_budget_removes_a_shared_result_only_if_it_is_large(node: Node) -> None:
    token = node.run(node.open_session(), 2).token
    succeed(node, token, LONG, END, 1)
    succeed(node, token, LONG, END[-3_000:], 2)
    evict_large_values(node)
    assert [len(row) < 9_000 for _, row in node.table("outputs")] == [True, True]
    with pytest.raises(ResultRemoved):
        get_result(node.machine.view(), 1)
    assert get_result(node.machine.view(), 2)[0] == END[-3_000:]


def test_results_are_shared_beside_the_whole_ones_of_an_earlier_release_and_survive_a_restart(tmp_path: Path) -> None:
    def stored_bytes() -> int:
        return sum(len(piece) for _, piece in node.table("execution_values"))

    old = SealedNode(tmp_path, 6)
    token = old.run(old.open_session(), 3).token
    succeed(old, token, LONG, END, 1)
    # The second output arrives before the upgrade, and its result after it.
    send(old, token, OUTPUT_KIND_FINAL, LONG, 2)
    with old.converted() as node:
        assert (before := stored_bytes()) > len(END)
        for execution in (2, 3):
            succeed(node, token, LONG, END, execution)
        assert stored_bytes() < before + 200
        node.machine.commit()
        node.reopen()
        assert [get_result(node.machine.view(), execution) for execution in (1, 2, 3)] == [(END, 0)] * 3


def test_a_child_keeps_its_result_apart_from_its_output(node: Node) -> None:
    (parent := Parent(node)).spawn(1)
    node.fire()
    leased = node.lease(parent.session, 1, CHILDREN)
    succeed(node, leased.token, LONG, END, *leased.executions)
    assert sum(len(piece) for _, piece in node.table("execution_values")) > len(END)


@settings(max_examples=20, deadline=None)
@given(st.sampled_from([0, 5, MIB // 3, MIB]), st.sampled_from([0, 7]), st.sampled_from([0, 5, MIB // 3, MIB]))
def test_a_node_cuts_the_middle_and_keeps_the_offsets(head: int, omitted_bytes: int, tail: int) -> None:
    note = Note(output_head="語" * head, omitted_bytes=omitted_bytes, output="€" * tail, output_kind=OUTPUT_KIND_FINAL)
    note_commands([note], "notes")
    kept_bytes = len((note.output_head + note.output).encode())
    assert min(3 * (head + tail), MIB - 6) <= kept_bytes <= MIB
    assert kept_bytes + note.omitted_bytes == 3 * (head + tail) + omitted_bytes
    assert ("語" * head + "€" * tail).startswith(note.output_head)
    assert ("語" * head + "€" * tail).endswith(note.output)


def test_long_notes_get_commands_of_their_own_and_impossible_ones_are_refused() -> None:
    notes = [Note(output=LONG, output_kind=OUTPUT_KIND_FINAL) for _ in range(3)]
    assert [count for _, count in note_commands(notes, "notes")] == [1, 1, 1]
    with pytest.raises(ProtocolViolation, match="omitted_bytes"):
        note_commands([Note(output=LONG * 2, omitted_bytes=2**64 - 1, output_kind=OUTPUT_KIND_FINAL)], "notes")


def test_a_note_without_a_kind_is_stored_as_plain_text(node: Node) -> None:
    token = node.run(node.open_session(), 1).token
    node.do(KeepNotes(notes=[Note(token=token, execution_id=1, output="ab")]))
    assert [row for _, row in node.table("outputs")] == [b"ab"]
    assert shown(node, token) == "ab"
