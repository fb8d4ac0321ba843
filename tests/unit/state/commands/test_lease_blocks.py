import pytest

from raftsched.model.errors import ImpossibleState
from raftsched.state.context import ApplyContext
from raftsched.state.rules.executions import lease_blocks
from raftsched.store import arrays, id_columns, keys, rows
from tests.unit.state.support.machines import Node, profile

SESSION = 1
# An execution that is in no block.
OTHER = 99


def block(node: Node, *executions: int) -> tuple[ApplyContext, bytes]:
    """Returns a context with one lease block in an otherwise empty store, and the block's key."""
    assert node.open_session() == SESSION
    context = ApplyContext(node.store, node_id=1)
    context.token = 9
    settings = profile()
    interned = context.catalog.intern_profile(settings.SerializeToString(deterministic=True))
    execution_row = rows.changed_execution(bytes(rows.EXECUTION_BYTES), profile=interned.id)
    for execution in (*executions, OTHER):
        context.executions.add(keys.pack_id(execution), execution_row)
    context.executions.flush()
    context.executions.write(
        context.executions.read(arrays.ints(sorted({*executions, OTHER}))).changed(session=SESSION)
    )
    block = lease_blocks.NewLeaseBlock(SESSION, context.token, slice(0, len(executions)))
    lease_blocks.count_new(context, [block], suspicion=0)
    lease_blocks.store(context, leased := context.executions.read(arrays.ints(executions)), [block])
    context.limits.acquire(context.catalog.columns(leased["profile"]), context.now_ms)
    return context, keys.lease(SESSION, 9)


def left(context: ApplyContext, key: bytes, *gone: int) -> tuple[int, ...]:
    """Removes these executions from the block, and returns the remaining ones."""
    lease_blocks.remove(context, key, id_columns.pack_ids(gone))
    found = lease_blocks.find(context, key)
    return id_columns.unpack_ids(found.executions) if found is not None else ()


@pytest.fixture
def node(tmp_path_factory: pytest.TempPathFactory) -> Node:
    return Node(tmp_path_factory.mktemp("leases") / "state")


@pytest.mark.parametrize(
    ("gone", "expected"),
    [
        ((1, 2, 3, 4), ()),
        ((1, 2), (3, 4)),
        ((3, 4), (1, 2)),
        ((2, 3), (1, 4)),
        ((4, 1), (2, 3)),
        ((3, 2, 1, 4), ()),
    ],
)
def test_any_subset_of_executions_can_be_removed_from_a_block(
    node: Node, gone: tuple[int, ...], expected: tuple[int, ...]
) -> None:
    assert left(*block(node, 1, 2, 3, 4), *gone) == expected


def test_bytes_that_straddle_two_ids_are_not_mistaken_for_an_id(node: Node) -> None:
    assert id_columns.pack_ids([256, 1]).find(keys.pack_id(65_536)) == 1
    assert left(*block(node, 256, 1, 65_536), 65_536) == (256, 1)


def test_an_execution_that_is_not_in_the_block_cannot_be_removed(node: Node) -> None:
    context, key = block(node, 1, 2)
    with pytest.raises(ImpossibleState):
        lease_blocks.remove(context, key, id_columns.pack_ids([OTHER]))
    with pytest.raises(ImpossibleState):
        lease_blocks.remove(context, keys.lease(SESSION, 8), id_columns.pack_ids([1]))
