"""Runs `raftsched` with a bug: an entry fails, half applied, if one of its commands contains POISON."""

from contextlib import AbstractContextManager
from unittest import mock

from raftsched.cli.main import main
from raftsched.state.machine import Machine
from raftsched.state.results import Effects

POISON = b"a poisonous payload"


def with_bug() -> AbstractContextManager[object]:
    apply_command = Machine._apply_command

    def apply_and_fail(machine: Machine, data: bytes, effects: Effects) -> None:
        apply_command(machine, data, effects)
        if POISON in data:
            raise ZeroDivisionError("an injected bug")

    return mock.patch.object(Machine, "_apply_command", apply_and_fail)


if __name__ == "__main__":
    with with_bug():
        main()
