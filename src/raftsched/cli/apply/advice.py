"""Advice on a key that a table does not know. A key is suggested only if the given one is a misspelling of it."""

from collections.abc import Collection, Mapping

from raftsched.model.spelling import meant_keys


def about_unknown_key(key: str, known: Mapping[str, Collection[str]], given: Collection[str]) -> str:
    """`known` holds the table's keys, each with the keys of the table below it."""
    if meant := [one for one in meant_keys(key, known) if one not in given]:
        return f"did you mean {' or '.join(meant)}?"
    if len(homes := [one for one, inner in known.items() if key in inner]) == 1:
        return f"move it into {homes[0]}"
    return f"the keys are {', '.join(sorted(known))}"
