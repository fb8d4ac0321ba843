"""The slots and slot pools of sessions are stored until the session ends."""

import pytest

from raftsched.inputs.validate import check_hello
from raftsched.internal.v1.command_pb2 import POOLING_POOLED, CloseSession, LeaseMany, NameHandlers, SetSlots
from raftsched.model.errors import InvalidField, ProtocolViolation
from raftsched.v1.worker_pb2 import Hello, SlotPool
from tests.unit.state.support.machines import QUEUE, Node

POOL = SlotPool(handlers=["p"], slots=2)


def test_a_lower_bound_only_raises_the_slots(node: Node) -> None:
    session = node.open_session()
    for slots, is_lower_bound, stored in ((98, True, 98), (1, True, 98), (4, False, 4), (0, False, None)):
        node.do(SetSlots(sessions=[{"session": session, "slots": slots, "is_lower_bound": is_lower_bound}]))
        assert node.machine.occupancy.slots.get(session) == stored


def test_occupancy_survives_a_restart_but_not_the_session(node: Node) -> None:
    session = node.open_session()
    node.batch(SetSlots(sessions=[{"session": session, "slots": 9}]), NameHandlers(session=session, slot_pool=POOL))
    node.create(2, handler="p")
    node.create(3)
    node.fire()
    node.do(LeaseMany(queues=[QUEUE], shares=[{"session": session, "limit": 9}], pooling=POOLING_POOLED))
    assert len(node.lease(session).executions) == 3
    before = vars(node.machine.occupancy) | {"_writer": None}
    node.machine.commit()
    node.reopen()
    assert vars(node.machine.occupancy) | {"_writer": None} == before
    node.do(CloseSession(session=session))
    assert not any((vars(node.machine.occupancy) | {"_writer": None}).values())
    assert not [key for key, _ in node.table("meta") if key.startswith(b"session_")]


@pytest.mark.parametrize(("pool", "field"), [(SlotPool(slots=1), "handlers"), (SlotPool(handlers=["p"]), "slots")])
def test_an_empty_pool_is_refused(node: Node, pool: SlotPool, field: str) -> None:
    error = node.refused(InvalidField, NameHandlers(session=node.open_session(), slot_pool=pool))
    assert error.field == f"slot_pool.{field}"
    with pytest.raises(ProtocolViolation) as refused:
        check_hello(Hello(worker="w", queues=[QUEUE], slot_pool=pool))
    assert refused.value.field == f"hello.slot_pool.{field}"
