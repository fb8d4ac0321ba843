"""Reads a type's Pydantic core schema: which places in a value have no type, and which keys in its JSON are unknown."""

from collections.abc import Iterator, Mapping, Sequence
from enum import Enum
from typing import Any, get_origin

from raftsched.client.messages.task_payloads import EVERY_ITEM, Path

# A node of a core schema.
_Node = Mapping[str, Any]

_ANY: _Node = {"type": "any"}
# Stands for a place whose JSON goes to the application's own validator, which may read any key.
_CUSTOM: _Node = {"type": "custom"}
_CUSTOM_KINDS = ("function-before", "function-wrap", "function-plain")
# The nodes for JSON objects whose keys are fields.
_OBJECT_KINDS = ("model-fields", "dataclass-args", "typed-dict")
# The keys under which a node has the node that it wraps.
_WRAPPED = ("json_schema", "lax_schema", "arguments_schema", "schema")


class Layout:
    """The structure of one type. `kinds` has the "type" of every node in its schema, such as "set" and "date"."""

    def __init__(self, schema: _Node) -> None:
        self._root = schema
        nodes = list(_nodes_in(schema))
        self._definitions = {node["ref"]: node for node in nodes if "ref" in node}
        self.kinds = frozenset(node["type"] for node in nodes)
        self.classes = {node["cls"] for node in nodes if node["type"] in ("model", "dataclass")}
        self.has_fields = not self.kinds.isdisjoint(_OBJECT_KINDS)
        # Whether the type contains a model with a field that may be unset.
        self.has_optional_fields = any(
            not field.is_required() for kind in self.classes for field in getattr(kind, "model_fields", {}).values()
        )
        # Whether the type as a whole has a default, as `Annotated[int, Field(default=5)]` does.
        self.has_default = (schema["schema"] if schema["type"] == "definitions" else schema)["type"] == "default"

    def is_untyped(self, path: Path) -> bool:
        """Whether the annotation allows any value at this path, as `Any` and the values of a bare `dict` do."""
        return any(node["type"] == "any" for node in self._nodes_at(path))

    def allows_any_sequence(self, path: Path) -> bool:
        """Whether the annotation at this path is `Sequence`, whose JSON is always read as a list."""
        return any(node.get("is_any_sequence") for node in self._nodes_at(path))

    def _nodes_at(self, path: Path) -> list[_Node]:
        nodes = list(self._choices(self._root))
        for key in path:
            inside = (inner for node in nodes if (inner := _inside(node, key)) is not None)
            nodes = [choice for inner in inside for choice in self._choices(inner)]
        return nodes

    def unknown_fields(self, tree: Any, kept: Any) -> list[Path]:
        """Returns the path of each key in the parsed JSON `tree` that decoding has dropped.

        `kept` is the decoded value, encoded and parsed again. A key that has the same value there was not lost, even if
        it is no field: a serializer may add keys.
        """
        return self._unknown(self._root, tree, kept, ())

    def _unknown(self, schema: _Node, tree: Any, kept: Any, path: Path) -> list[Path]:
        if not isinstance(tree, dict | list) or tree == kept:
            return []
        choices = [node for node in self._choices(schema, tree) if _may_read(node, tree)]
        return min((self._unknown_in(node, tree, kept, path) for node in choices), key=len, default=[])

    def _unknown_in(self, node: _Node, tree: Any, kept: Any, path: Path) -> list[Path]:
        found: list[Path] = []
        kept_branches = _branches(kept)
        for key, branch in _branches(tree).items():
            if (inner := _inside(node, key)) is not None:
                found += self._unknown(inner, branch, kept_branches.get(key), (*path, key))
            elif _is_closed(node, key) and (key, branch) not in kept_branches.items():
                found.append((*path, key))
        return found

    def has_unknown_choice(self, tree: Any) -> bool:
        """Whether the parsed JSON `tree` has a value that its enum or Literal does not list."""
        return not self.kinds.isdisjoint(("enum", "literal")) and self._lacks_choice(self._root, tree)

    def _lacks_choice(self, schema: _Node, tree: Any) -> bool:
        nodes = [] if tree is None else list(self._choices(schema, tree))
        if not isinstance(tree, dict | list):
            listed = [one for node in nodes for one in node.get("members") or node.get("expected") or ()]
            return bool(listed) and tree not in (one.value if isinstance(one, Enum) else one for one in listed)
        readers = [node for node in nodes if _may_read(node, tree)]
        return bool(readers) and all(self._lacks_choice_in(node, tree) for node in readers)

    def _lacks_choice_in(self, node: _Node, tree: Any) -> bool:
        inside = ((_inside(node, key), branch) for key, branch in _branches(tree).items())
        return any(inner is not None and self._lacks_choice(inner, branch) for inner, branch in inside)

    def _choices(self, node: _Node, tree: Any = None, owner: Any = None) -> Iterator[_Node]:
        """Yields the nodes that may read a value, without the nodes that only wrap others.

        If `tree`, the value's parsed JSON, is given, its discriminator field selects the member of a tagged union, and
        `_CUSTOM` is yielded in place of a node with a custom validator. `owner` is the class that the node belongs to;
        each yielded node has it as "owner".
        """
        kind, owner = node["type"], node.get("cls", owner)
        wrapped = next((node[key] for key in _WRAPPED if isinstance(node.get(key), dict)), None)
        inner: list[Any] = []
        if tree is not None and (kind in _CUSTOM_KINDS or node.get("custom_init")):
            yield _CUSTOM
        elif kind == "definition-ref":
            inner = [self._definitions[node["schema_ref"]]]
        elif kind == "union":
            inner = [choice[0] if isinstance(choice, tuple) else choice for choice in node["choices"]]
        elif kind == "tagged-union":
            field = node["discriminator"]
            tag = _branches(tree).get(field) if isinstance(field, str) else None
            inner = [one for name, one in node["choices"].items() if name == tag] or [*node["choices"].values()]
        elif kind == "chain":
            inner = node["steps"][:1]
        elif kind == "json-or-python" and _checks_for_sequence(node["python_schema"]):
            inner = [{**node["json_schema"], "is_any_sequence": True}]
        elif wrapped is not None:
            inner = [wrapped]
        else:
            yield {**node, "owner": owner}
        for one in inner:
            yield from self._choices(one, tree, owner)


def _nodes_in(schema: object) -> Iterator[_Node]:
    if isinstance(schema, dict):
        if is_node := isinstance(schema.get("type"), str):
            yield schema
        # A dictionary that is no node maps field names to nodes, and a field may have any name.
        skipped = ("metadata", "serialization", "default") if is_node else ()
        schema = [part for key, part in schema.items() if key not in skipped]
    if isinstance(schema, list | tuple):
        for part in schema:
            yield from _nodes_in(part)


def _checks_for_sequence(node: _Node) -> bool:
    """Whether the node begins with `isinstance(value, Sequence)`."""
    checked = node.get("steps", [node])[0].get("cls")
    return (get_origin(checked) or checked) is Sequence


def _branches(tree: Any) -> dict[Any, Any]:
    return tree if isinstance(tree, dict) else dict(enumerate(tree)) if isinstance(tree, list) else {}


def _may_read(node: _Node, tree: Any) -> bool:
    """Whether the node accepts JSON of this form: an object or an array."""
    if node["type"] in ("any", "custom", "named-tuple", "arguments"):
        return True
    if isinstance(tree, list):
        return "items_schema" in node
    return node["type"] in _OBJECT_KINDS or "values_schema" in node


def _inside(node: _Node, key: object) -> Any:
    """Returns the node for one item or field of a container, or None. A field is found by its name or its alias."""
    if node["type"] == "any":
        return _ANY
    if "values_schema" in node:
        return node.get("keys_schema", _ANY) if key is EVERY_ITEM else node["values_schema"]
    if isinstance(items := node.get("items_schema"), list):
        # A tuple has a node for each position. The last node of `tuple[int, ...]` applies to all further positions.
        return items[min(key, len(items) - 1)] if items and isinstance(key, int) else None
    if items is not None:
        return items
    fields = node.get("fields") or node.get("arguments_schema") or {}
    named = fields.items() if isinstance(fields, dict) else ((field["name"], field) for field in fields)
    for position, (name, field) in enumerate(named):
        for steps in ([name], [position], *_alias_paths(field)):
            if steps[0] == key:
                return field["schema"] if len(steps) == 1 else _CUSTOM
    return node.get("extras_schema", _ANY) if _extra_setting(node) == "allow" else None


def _alias_paths(field: _Node) -> list[list[Any]]:
    """Returns the paths from which a field is read. The schema has a name, a path, or a list of paths."""
    alias = field.get("validation_alias")
    if not isinstance(alias, list):
        return [] if alias is None else [[alias]]
    return alias if isinstance(alias[0], list) else [alias]


def _is_closed(node: _Node, key: object) -> bool:
    """Whether the node's class has no use for this unknown key, and does not say that it ignores such keys."""
    # A dataclass writes a field with `init=False`, and computes it again instead of reading it.
    is_computed = key in getattr(node.get("owner"), "__dataclass_fields__", ())
    return node["type"] in _OBJECT_KINDS and _extra_setting(node) in (None, "forbid") and not is_computed


def _extra_setting(node: _Node) -> str | None:
    """Returns the setting `extra` of the node's class, if the class has one of its own."""
    owner = node.get("owner")
    config: Any = getattr(owner, "model_config", None) or getattr(owner, "__pydantic_config__", None) or {}
    return config.get("extra") or ("allow" if node.get("extra_behavior") == "allow" else None)
