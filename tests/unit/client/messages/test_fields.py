"""The field setters behave the same with every implementation of protobuf."""

import os
import subprocess
import sys

import pytest

from tests.waiting import DEADLINE_S

SCRIPT = """
from raftsched.client import InvalidField
from raftsched.client.messages.fields import assign, extend
from raftsched.v1 import job_pb2

wanted = job_pb2.JobFilter()
assign(wanted, "state", "JOB_STATE_PAUSED")
extend(wanted, "last_outcomes", ["RUN_OUTCOME_SUCCEEDED"])
assert wanted == job_pb2.JobFilter(state="JOB_STATE_PAUSED", last_outcomes=["RUN_OUTCOME_SUCCEEDED"])
for fill, field, value in ((assign, "state", "PAUSED"), (assign, "state", []), (extend, "last_outcomes", ["NO"])):
    try:
        fill(wanted, field, value)
    except InvalidField as error:
        print(error.field)
"""


@pytest.mark.parametrize("implementation", ["upb", "python"])
def test_an_enum_takes_the_names_of_its_values_and_no_others(implementation: str) -> None:
    env = {**os.environ, "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": implementation}
    command = [sys.executable, "-c", SCRIPT]
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert done.stdout.split() == ["state", "state", "last_outcomes[0]"], done.stderr
