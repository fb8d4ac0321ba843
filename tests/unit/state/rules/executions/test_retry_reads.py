"""A retry reads no table of jobs that firing has not read, since each such row may have to come from the disk."""

from typing import Any

import pytest

from raftsched.model.transitions import ExecutionState
from raftsched.store.checksums.layout import RowCodec
from tests.unit.state.support.machines import MINUTE_MS, Node


def test_a_retry_of_an_unchanged_job_reads_only_its_head(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    leased = node.run(node.open_session(), 3, max_attempts=2)
    node.fail(leased.token, leased.executions)
    node.advance(MINUTE_MS)
    tables = set()

    def spy_on(name: str) -> None:
        decode = getattr(RowCodec, name)

        def spy(codec: RowCodec, *arguments: Any, **options: Any) -> Any:
            tables.add(codec.table_name)
            return decode(codec, *arguments, **options)

        patch.setattr(RowCodec, name, spy)

    with monkeypatch.context() as patch:
        spy_on("decode")
        spy_on("decode_all")
        node.fire()
    assert {*map(node.state_of, leased.executions)} == {ExecutionState.PENDING}
    assert tables & {"jobs", "job_heads"} == {"job_heads"}
