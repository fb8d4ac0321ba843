"""The client's enums match the enums of the API."""

import importlib
import pkgutil
from collections.abc import Iterator
from typing import Any

import pytest

from raftsched import client, v1


def enums_of_both() -> Iterator[Any]:
    for module in pkgutil.iter_modules(v1.__path__, "raftsched.v1."):
        if module.name.endswith("_pb2"):
            file = importlib.import_module(module.name).DESCRIPTOR
            yield from (found for name, found in file.enum_types_by_name.items() if hasattr(client, name))


@pytest.mark.parametrize("api_enum", [*enums_of_both()], ids=lambda found: str(found.name))
def test_the_client_knows_every_value_of_the_apis_enums(api_enum: Any) -> None:
    """A missing member, such as a new skip reason, would be shown as UNSPECIFIED."""
    prefix = api_enum.values[0].name.removesuffix("UNSPECIFIED")
    assert {value.name.removeprefix(prefix) for value in api_enum.values} == set(getattr(client, api_enum.name))


def test_the_enum_comparison_is_not_vacuous() -> None:
    assert {"SkipReason", "JobState", "NodeHealth"} <= {found.name for found in enums_of_both()}
