"""A real node stays within its memory under the floods of bench.large_requests."""

import pytest

from bench.large_requests import main


def test_a_flood_that_would_not_fit_into_the_nodes_memory() -> None:
    assert main(["--calls=200", "--load=many_connections"]) == 0


@pytest.mark.soak
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("nodes", [1, 3])
def test_all_floods_at_full_size(nodes: int) -> None:
    assert main([f"--nodes={nodes}"]) == 0
