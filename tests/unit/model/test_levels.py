import pytest

from raftsched.model import levels
from raftsched.model.errors import NodeTooOld
from raftsched.model.levels import Release


def test_releases_are_compatible_if_they_share_a_level() -> None:
    old, new = Release("old", 8, 8), Release("new", 8, 9)
    assert (old.is_compatible_with(new), new.is_compatible_with(old)) == (True, True)
    risen = new.at_level(9)
    assert (old.is_compatible_with(risen), risen.is_compatible_with(old), new.is_compatible_with(risen)) == (
        False,
        False,
        True,
    )


def test_a_field_above_the_level_is_refused_with_the_release_that_it_needs() -> None:
    levels.require(levels.LEVEL_9, levels.LEVEL_9, field="job.new")
    with pytest.raises(NodeTooOld, match=r"job\.new: needs level 9: raftsched 2\.0\.0 or later") as refused:
        levels.require(levels.LEVEL_9, levels.LEVEL_8, field="job.new")
    assert refused.value.metadata == {"release": "2.0.0"}
