"""Generates the pages of the Python API reference. They list the exported names, and mkdocstrings renders each one."""

import enum
import importlib
import json
import pkgutil
import shutil
from pathlib import Path

from repository_files import ROOT

_MODULES = {"Testing": "raftsched.testing", "Outbox": "raftsched.outbox"}
_SDK = "raftsched.client"
_SDK_PAGES = ("Client", "SyncClient", "Workers and tasks", "Values and functions", "Enums", "Errors")
# These names open their page. The others follow in alphabetical order.
_FIRST = ("Worker", "Task", "Sent", "Context", "JobSpec", "RaftschedError")
# These classes get public members from bases that are not exported. Any other class links to its bases instead.
_WITH_INHERITED_MEMBERS = ("Client", "Worker")


def pages() -> dict[str, str]:
    paths: dict[str, list[str]] = {title: [] for title in _SDK_PAGES}
    sdk = importlib.import_module(_SDK)
    for name in dict.fromkeys([*_FIRST, *sorted(sdk.__all__)]):
        paths[_sdk_page_of(name, getattr(sdk, name))].append(f"{_SDK}.{name}")
    for title, module in _MODULES.items():
        paths[title] = [f"{module}.{name}" for name in importlib.import_module(module).__all__]
    paths["Outbox"].append("raftsched.outbox.sqlalchemy.Outbox")
    return {f"reference/python/{title.lower().replace(' ', '-')}.md": _page(title, paths[title]) for title in paths}


def copy_source(directory: Path) -> None:
    """Copies the documented packages for mkdocstrings, which would otherwise parse the whole server too."""
    for module in (_SDK, *_MODULES.values()):
        path = module.replace(".", "/")
        shutil.copytree(ROOT / "src" / path, directory / path, ignore=shutil.ignore_patterns("__pycache__"))
    (directory / "raftsched" / "__init__.py").touch()


def _sdk_page_of(name: str, value: object) -> str:
    if name in _SDK_PAGES:
        return name
    if _is_error(value):
        return "Errors"
    if isinstance(value, enum.EnumType):
        return "Enums"
    if getattr(value, "__module__", "").startswith((f"{_SDK}.worker", f"{_SDK}.tasks", f"{_SDK}.context")):
        return "Workers and tasks"
    return "Values and functions"


def _page(title: str, paths: list[str]) -> str:
    modules = " or ".join(dict.fromkeys(f"`{path.rpartition('.')[0]}`" for path in paths))
    return f"# {title}\n\nImport these names from {modules}.\n\n" + "\n".join(map(_directive, paths))


def _directive(path: str) -> str:
    value = pkgutil.resolve_name(path)
    options = {}
    if path.removeprefix(f"{_SDK}.") in _WITH_INHERITED_MEMBERS:
        options = {"inherited_members": True, "show_bases": False}
    elif _is_error(value) and "__init__" not in vars(value):
        options = {"merge_init_into_class": False}
    return f"::: {path}\n    options: {json.dumps(options)}\n"


def _is_error(value: object) -> bool:
    return isinstance(value, type) and issubclass(value, BaseException)
