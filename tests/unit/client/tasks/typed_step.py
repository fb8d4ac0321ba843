"""A flow that tells whether it is strict, in a module that a handler process can import."""

from datetime import date

from raftsched import current_context


def is_strict() -> bool:
    # Only a strict handler keeps the type of a step's result that has no annotation.
    return isinstance(current_context().step("day", lambda: date(2030, 1, 7)), date)
