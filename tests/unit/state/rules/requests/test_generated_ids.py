"""A generated request id leaves soon after its release, and otherwise keeps its time."""

from raftsched.internal.v1 import command_pb2
from raftsched.model.limits import DAY_MS
from raftsched.state.results import Repeated
from raftsched.state.rules.requests.generated_ids import GRACE_MS
from tests.unit.state.rules.requests.support import once
from tests.unit.state.support.machines import MINUTE_MS, Node

PAUSE = command_pb2.PauseJob(job=1)


def call(node: Node, own: int, released: int = 0, suffix: str = "") -> object:
    return node.do(once(PAUSE, key=f"auto.{own:032x}.{released:032x}{suffix}"))


def ids_after(node: Node, wait_ms: int, limit: int = 100) -> int:
    node.now_ms += wait_ms
    node.do(command_pb2.Reclaim(limit=limit, request_id_age_ms=7 * DAY_MS))
    view = node.machine.view()
    return view.entries(view.tables.idempotency) // 2


def test_only_a_released_id_leaves_early(node: Node) -> None:
    node.create(every_ms=MINUTE_MS)
    call(node, 1)
    call(node, 2)
    assert ids_after(node, 3 * DAY_MS) == 2
    call(node, 3, released=2)
    assert ids_after(node, GRACE_MS) == 3
    assert ids_after(node, 1) == 2
    assert call(node, 1) == Repeated()
    assert ids_after(node, 7 * DAY_MS) == 0
    view = node.machine.view()
    assert not view.entries(view.tables.generated_ids)


def test_the_parts_of_a_call_leave_in_slices_however_often_it_is_released(node: Node) -> None:
    node.create(every_ms=MINUTE_MS)
    for part in range(5):
        call(node, 1, suffix=f"/{part}")
    for own in (2, 3):
        node.now_ms += 1
        call(node, own, released=1)
    assert [ids_after(node, GRACE_MS + 1, limit=2) for _ in range(4)] == [5, 3, 2, 2]
