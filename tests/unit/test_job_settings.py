"""Every job setting is present at each stage from the command line to the stored profile, and back."""

import dataclasses
import inspect
from datetime import timedelta

import pytest

from raftsched.cli.jobs.commands import create, job_spec
from raftsched.client import Client, JobSpec
from raftsched.client.messages import convert
from raftsched.client.messages.plain_settings import DURATIONS, ENUMS, SCALARS
from raftsched.inputs.setting_table import read_from_table
from raftsched.inputs.settings import job_settings, profile_bytes
from raftsched.internal.v1 import command_pb2
from raftsched.model import levels
from raftsched.model.job_settings import SETTINGS, Setting
from raftsched.v1 import job_pb2
from tests.released.releases import RELEASES

# The options without which some settings are refused.
_NEEDED = ("--overlap=queue", "--catch-up=all", "--at-most-once")


def test_the_table_has_one_row_for_each_field_of_the_profile() -> None:
    # No caller gives the last three.
    stored = [*(setting.stored for setting in SETTINGS), "counts_runs", "takes_task_limits", "has_default_attempts"]
    assert sorted(stored) == sorted(command_pb2.Profile.DESCRIPTOR.fields_by_name)


def test_each_plain_setting_of_the_sdk_has_a_row_and_an_option() -> None:
    plain = {*SCALARS, *DURATIONS, *ENUMS}
    assert plain <= {setting.name for setting in SETTINGS}
    assert plain <= {option.name for option in create.params}


def test_create_takes_the_fields_of_a_spec_with_their_defaults() -> None:
    arguments = inspect.signature(Client.create).parameters
    fields = dataclasses.fields(JobSpec)
    assert set(arguments) == {"self", "request_id", *(field.name for field in fields)}
    for field in fields:
        assert field.default in (dataclasses.MISSING, arguments[field.name].default), field.name


@pytest.mark.parametrize("setting", [one for one in SETTINGS if one.bounds], ids=lambda setting: setting.name)
def test_an_option_reaches_the_profile_and_comes_back(setting: Setting) -> None:
    assert setting.bounds
    highest, is_duration = setting.bounds[1], setting.name in DURATIONS
    if isinstance(getattr(JobSpec(""), setting.name), str):
        highest = "x" * highest
    option = f"--{setting.name.replace('_', '-')}={highest}{'ms' if is_duration else ''}"
    with create.make_context("create", ["h", "--every=1h", *_NEEDED, option]) as parsed:
        request = convert.job_message(job_spec("h", b"", parsed.params), "default")
    profile = command_pb2.Profile.FromString(profile_bytes(job_settings(request, recurring=True)))
    assert getattr(profile, setting.stored) == highest

    response = job_pb2.Job()
    read_from_table(response, profile)
    expected = timedelta(milliseconds=highest) if is_duration else highest
    assert getattr(convert.job_value(response), setting.name) == expected


def test_the_nodes_of_the_lowest_level_know_every_setting() -> None:
    """They would store a new setting and ignore it. So exempt one here only if `levels.require` refuses it."""
    api = next(release for release in RELEASES if release.level == levels.LOWEST).document("surface")["api"]
    known = {one[0] for key, one in api.items() if key.startswith("field raftsched.v1.Job ")}
    assert {setting.name.partition(".")[0] for setting in SETTINGS} <= known
