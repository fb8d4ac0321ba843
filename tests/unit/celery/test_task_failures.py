"""How the final error of a task is reported."""

import pytest
from celery.exceptions import Reject

from raftsched.celery.internals import task_failure
from raftsched.celery.protocol import End
from raftsched.model.retry import LAST_ATTEMPT_CLASS


@pytest.mark.parametrize(("error", "counts"), [(OSError(), True), (Reject(), False)])
def test_only_an_ordinary_error_counts_against_its_worker(error: Exception, counts: bool) -> None:
    outcome = task_failure(error, None)
    assert (outcome.end, LAST_ATTEMPT_CLASS in outcome.classes[1:]) == (End.DEAD_LETTER, counts)
