"""The verdict of bench.background."""

import pytest

from bench.background.__main__ import Figures, exit_code


def phases(*, normal: int = 0, backup: int = 0, has_ended: bool = True) -> dict[str, Figures]:
    return {
        "normal": {"lost_leases": normal, "has_ended": True},
        "backup": {"lost_leases": backup, "has_ended": has_ended},
    }


@pytest.mark.parametrize(
    ("own", "other", "code"),
    [
        (phases(), None, 0),
        (phases(), phases(backup=20), 0),
        (phases(backup=1), phases(backup=20), 1),
        (phases(has_ended=False), None, 1),
        (phases(normal=20, backup=20), None, 2),
        (phases(), phases(normal=20, backup=20), 2),
        (phases(), phases(), 2),
    ],
)
def test_a_run_passes_only_if_it_proves_that_no_lease_is_lost(
    own: dict[str, Figures], other: dict[str, Figures] | None, code: int
) -> None:
    assert exit_code(own, other) == code
