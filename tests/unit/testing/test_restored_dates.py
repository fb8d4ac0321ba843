"""A named schedule whose single date is changed, and then changed back, runs once for that date."""

from datetime import timedelta

import pytest

from raftsched.client import Worker
from raftsched.testing import LocalCluster
from tests.unit.testing.conftest import MONDAY

DATE = MONDAY + timedelta(hours=1)


@pytest.mark.parametrize(
    ("late", "age"),
    [(timedelta(seconds=10), timedelta()), (timedelta(hours=1), timedelta(hours=2))],
    ids=["soon after the run", "through a slow outbox"],
)
def test_a_date_that_has_run_does_not_run_again(
    app: Worker, cluster: LocalCluster, late: timedelta, age: timedelta
) -> None:
    @app.task
    def remind() -> None:
        pass

    cluster.add_worker(app)
    remind.recurring("ada", run_at=DATE).schedule()
    assert len(cluster.advance(DATE + late)) == 1
    for date in (DATE + timedelta(days=1), DATE):
        save = remind.recurring("ada", run_at=date).prepare()
        save.change.age.FromTimedelta(age)
        save.submit()
    assert cluster.advance(timedelta(days=2)) == []
