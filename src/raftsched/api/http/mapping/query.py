"""Converts a URL's query parameters to the equivalent JSON request body."""

from collections.abc import Iterable, Mapping
from functools import cache
from typing import Any

from raftsched.api.http.mapping.reading import unknown_key
from raftsched.api.http.mapping.scalars import TEXT, Field, scalar_of
from raftsched.api.http.mapping.shapes import keys_of, map_value
from raftsched.api.http.problems import invalid
from raftsched.common.descriptors import is_list


@cache
def parameters_of(message_type: Any) -> Mapping[str, Field]:
    """Maps each query parameter of a message to its field. Dots separate the keys of nested objects."""
    found = {}
    for key, (*_, field) in keys_of(message_type).items():
        if scalar_of(field) or map_value(field):
            found[key] = field
        elif not is_list(field):
            found |= {f"{key}.{name}": inner for name, inner in parameters_of(field.message_type).items()}
    return found


def query_document(known: Mapping[str, Field], parameters: Iterable[tuple[str, str]]) -> dict[str, Any]:
    """Returns the JSON document for the parameters. Raises Problem, an HTTP error, for an unknown or malformed one.

    A list is given by repeating its parameter or, unless its items are strings, by separating them with commas. A map
    is given by repeating its parameter, with "key=value" each time.
    """
    document: dict[str, Any] = {}
    for name, text in parameters:
        if (field := known.get(name)) is None:
            raise invalid((name,), unknown_key(name, known) if known else "this call takes its input in the body")
        if not text and field.type != field.TYPE_BOOL:
            continue
        *outer, key = name.split(".")
        target = document
        for part in outer:
            target = target.setdefault(part, {})
        if map_value(field):
            label, equals, value = text.partition("=")
            if not equals or target.setdefault(key, {}).setdefault(label, value) != value:
                raise invalid((name,), f"write {name}=KEY=VALUE, once for each key")
        elif is_list(field):
            target.setdefault(key, []).extend([text] if scalar_of(field) is TEXT else text.split(","))
        elif target.setdefault(key, text) != text:
            raise invalid((name,), "takes only one value")
    return document
