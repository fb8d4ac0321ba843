"""The public surface of the installed release: API messages and methods, SDK signatures, commands and options.

`python -m tests.released.surface` prints it as JSON. `breaks` compares it with an earlier release's.
"""

import dataclasses
import enum
import importlib
import inspect
import json
import pkgutil
from contextlib import suppress
from typing import Any

import click
from google.protobuf import descriptor_pb2


def api() -> dict[str, object]:
    import raftsched.v1 as package

    found: dict[str, object] = {}

    def message(kind: descriptor_pb2.DescriptorProto, prefix: str) -> None:
        name = f"{prefix}.{kind.name}"
        found[f"message {name}"] = "message"
        for field in kind.field:
            in_oneof = field.HasField("oneof_index") and not field.proto3_optional
            found[f"field {name} {field.number}"] = [
                field.name,
                field.type,
                field.type_name,
                field.label,
                kind.oneof_decl[field.oneof_index].name if in_oneof else "",
                field.proto3_optional,
            ]
        for nested in kind.nested_type:
            message(nested, name)
        for nested_enum in kind.enum_type:
            enumeration(nested_enum, name)

    def enumeration(kind: descriptor_pb2.EnumDescriptorProto, prefix: str) -> None:
        for value in kind.value:
            found[f"enum {prefix}.{kind.name} {value.number}"] = value.name

    for module in pkgutil.iter_modules(package.__path__):
        if not module.name.endswith("_pb2"):
            continue
        loaded = importlib.import_module(f"{package.__name__}.{module.name}")
        file = descriptor_pb2.FileDescriptorProto()
        loaded.DESCRIPTOR.CopyToProto(file)
        for kind in file.message_type:
            message(kind, file.package)
        for kind in file.enum_type:
            enumeration(kind, file.package)
        for service in file.service:
            for method in service.method:
                found[f"method {file.package}.{service.name}/{method.name}"] = [
                    method.input_type,
                    method.output_type,
                    method.client_streaming,
                    method.server_streaming,
                ]
    return found


def parameters(function: object) -> list[list[str]]:
    listed = []
    for parameter in inspect.signature(function).parameters.values():  # type: ignore[arg-type]
        default = "" if parameter.default is parameter.empty else repr(parameter.default)
        listed.append([parameter.name, parameter.kind.name, default])
    return listed


def sdk() -> dict[str, object]:
    client = importlib.import_module("raftsched.client")
    found: dict[str, object] = {}
    for name in client.__all__:
        value = getattr(client, name)
        found[f"name {name}"] = "name"
        if not inspect.isclass(value):
            continue
        if issubclass(value, enum.Enum):
            found.update({f"member {name}.{member.name}": repr(member.value) for member in value})
            continue
        if issubclass(value, BaseException):
            found[f"bases {name}"] = [base.__name__ for base in value.__mro__ if base is not object]
        if dataclasses.is_dataclass(value):
            found.update({f"attribute {name}.{field.name}": "field" for field in dataclasses.fields(value)})
        # Classes that inherit a built-in constructor have no signature.
        with suppress(TypeError, ValueError):
            found[f"call {name}"] = parameters(value)
        for attribute, member in inspect.getmembers(value):
            if attribute.startswith("_"):
                continue
            if callable(member):
                try:
                    found[f"call {name}.{attribute}"] = parameters(member)
                except (TypeError, ValueError):
                    found[f"attribute {name}.{attribute}"] = "callable"
            else:
                found[f"attribute {name}.{attribute}"] = "value"
    return found


def command_line() -> dict[str, object]:
    from raftsched.cli.main import main

    found: dict[str, object] = {}

    def visit(command: click.Command, path: str) -> None:
        found[f"command {path}"] = "command"
        for parameter in command.params:
            if isinstance(parameter, click.Option):
                for flag in [*parameter.opts, *parameter.secondary_opts]:
                    found[f"option {path} {flag}"] = [
                        bool(parameter.is_flag),
                        bool(parameter.multiple),
                        bool(parameter.required),
                        parameter.nargs,
                    ]
            else:
                found[f"argument {path} {parameter.name}"] = [parameter.required, parameter.nargs]
        if isinstance(command, click.Group):
            context = click.Context(command)
            for name in command.list_commands(context):
                child = command.get_command(context, name)
                assert child is not None
                visit(child, f"{path} {name}")

    visit(main, "raftsched")
    return found


def surface() -> dict[str, Any]:
    return json.loads(json.dumps({"api": api(), "sdk": sdk(), "command line": command_line()}))


# The names and the parameters that 3.0 has removed, as its changelog announces.
REMOVED: set[str] = set()
_REMOVED_PARAMETERS: set[str] = set()
# The parameters whose defaults 3.0 has changed, as its changelog announces, by call.
_NEW_DEFAULTS: dict[str, tuple[str, ...]] = {}
# Only the SDK constructs these.
_UNCHECKED_CONSTRUCTORS = {"call Children"}


def breaks(old: dict[str, Any], new: dict[str, Any]) -> list[str]:
    """Lists the changes that could break a program written against `old`. Additions break none."""
    found = ((name, _break(name, was, new[part].get(name))) for part in old for name, was in old[part].items())
    return [f"{name} {why}" for name, why in found if why and not _is_removed(name)]


def _is_removed(name: str) -> bool:
    public_name = name.partition(" ")[2]
    return name in _UNCHECKED_CONSTRUCTORS or public_name in REMOVED or public_name.partition(".")[0] in REMOVED


def _break(name: str, old: Any, new: Any) -> str:
    if new is None:
        return "is gone"
    match name.split()[0]:
        case "call":
            return _break_of_call(old, new, _NEW_DEFAULTS.get(name, ()))
        case "bases":
            is_kept = set(old) <= set(new)
        case "argument":
            is_kept = old == new or not new[0]
        case _:
            is_kept = old == new
    return "" if is_kept else f"was {old}, is {new}"


# The defaults of these parameters only affect speed. A program works with any value, so they may change.
_TUNING_PARAMETERS = {"prefetch_limit"}


def _break_of_call(old: list[list[str]], new: list[list[str]], with_new_default: tuple[str, ...]) -> str:
    added = {name: (kind, default) for name, kind, default in new}
    for name, kind, default in old:
        if name not in added:
            if name in _REMOVED_PARAMETERS:
                continue
            return f"has lost the parameter {name}"
        new_kind, new_default = added.pop(name)
        # A required parameter may get a default: every existing call gives a value for it.
        is_retuned = name in (*_TUNING_PARAMETERS, *with_new_default) and new_default
        if new_kind != kind or (default and new_default != default and not is_retuned):
            return f"has changed the parameter {name}"
    before, now = ([name for name, kind, _ in listed if kind.startswith("POSITIONAL")] for listed in (old, new))
    if now[: len(before)] != before:
        return "takes positional arguments in another order"
    required = [name for name, (kind, default) in added.items() if not default and not kind.startswith("VAR")]
    return f"needs the new argument {required[0]}" if required else ""


if __name__ == "__main__":
    print(json.dumps(surface(), indent=0, sort_keys=True))
