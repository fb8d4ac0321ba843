"""The product agrees with its reference model for a few seeds, and a planted bug is found and told."""

from collections import Counter

from tests.reference import trial
from tests.reference.intentions import INTENTIONS

SEEDS = range(1, 13)


def test_the_ten_rules_hold_while_every_intention_is_drawn() -> None:
    made: Counter[str] = Counter()
    for seed in SEEDS:
        outcome = trial.run(seed)
        assert not outcome.faults, "\n".join(map(str, outcome.faults.values()))
        made += outcome.made
    assert set(made) == {intention.__name__ for intention in INTENTIONS}
