"""Generates the pages of the Python API reference. They list the exported names, and mkdocstrings renders each one."""

import enum
import importlib

_MODULES = {"Testing": "raftsched.testing", "Outbox": "raftsched.outbox"}
_SDK = "raftsched.client"
_SDK_PAGES = ("Client", "SyncClient", "Workers and tasks", "Values and functions", "Enums", "Errors")


def pages() -> dict[str, str]:
    paths: dict[str, list[str]] = {title: [] for title in _SDK_PAGES}
    sdk = importlib.import_module(_SDK)
    for name in sorted(sdk.__all__):
        paths[_sdk_page_of(name, getattr(sdk, name))].append(f"{_SDK}.{name}")
    for title, module in _MODULES.items():
        paths[title] = [f"{module}.{name}" for name in importlib.import_module(module).__all__]
    paths["Outbox"].append("raftsched.outbox.sqlalchemy.Outbox")
    return {f"reference/python/{title.lower().replace(' ', '-')}.md": _page(title, paths[title]) for title in paths}


def _sdk_page_of(name: str, value: object) -> str:
    if name in _SDK_PAGES:
        return name
    if isinstance(value, type) and issubclass(value, BaseException):
        return "Errors"
    if isinstance(value, enum.EnumType):
        return "Enums"
    if getattr(value, "__module__", "").startswith((f"{_SDK}.worker", f"{_SDK}.tasks", f"{_SDK}.context")):
        return "Workers and tasks"
    return "Values and functions"


def _page(title: str, paths: list[str]) -> str:
    modules = " or ".join(dict.fromkeys(f"`{path.rpartition('.')[0]}`" for path in paths))
    return f"# {title}\n\nImport these names from {modules}.\n\n" + "".join(f"::: {path}\n\n" for path in paths)
