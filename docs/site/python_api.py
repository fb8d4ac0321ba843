"""Generates the pages of the Python API reference. They list the exported names, and mkdocstrings renders each one."""

import importlib
import json
import pkgutil
import re
import shutil
from pathlib import Path

from repository_files import DOCS, ROOT

from raftsched import client

_MODULES = {"Testing": "raftsched.testing", "Outbox": "raftsched.outbox"}
_SDK = "raftsched.client"
# This section of docs/reference.md opens the first page, which then documents the SDK's names in its first table.
_OVERVIEW_HEADING = "## The Python SDK\n\n"
# The pages of the other names, each with its modules below raftsched.client. Exceptions go to the last page.
_GROUPS = {
    "Client": "async_client",
    "SyncClient": "sync",
    "Handlers and senders": "attempt context tasks tracing worker",
    "Jobs and schedules": "backfills ensured forecasts policies schedules values workflow_values",
    "Runs and searches": "bulk_actions explanations filters journals outputs progress runs searches",
    "Monitoring": "alerts cluster_values events handler_stats health queues",
    "Access and audit": "access audit tls",
    "Keys and broadcasts": "broadcasts key_values",
    "Errors": "errors",
}
# These names open their page. The others follow in alphabetical order.
_FIRST = ("JobSpec", "Job", "Execution")
# These classes get public members from bases that are not exported. Any other class links to its bases instead.
_WITH_INHERITED_MEMBERS = ("Client", "App")


def pages() -> dict[str, str]:
    overview = (DOCS / "reference.md").read_text(encoding="utf-8").partition(_OVERVIEW_HEADING)[2]
    essentials = [name for name in re.findall(r"`(\w+)`", overview.split("\n\n")[1]) if name in client.__all__]
    paths = {"Essentials": [f"{_SDK}.{name}" for name in essentials], **{title: [] for title in _GROUPS}}
    for name in dict.fromkeys([*_FIRST, *sorted({*client.__all__} - {*essentials})]):
        paths[_group_of(name)].append(f"{_SDK}.{name}")
    for title, module in _MODULES.items():
        paths[title] = [f"{module}.{name}" for name in importlib.import_module(module).__all__]
    paths["Outbox"].append("raftsched.outbox.sqlalchemy.Outbox")
    introductions = {"Essentials": _linked(overview)}
    return {
        f"reference/python/{title.lower().replace(' ', '-')}.md": _page(title, introductions.get(title), listed)
        for title, listed in paths.items()
    }


def copy_source(directory: Path) -> None:
    """Copies the documented packages for mkdocstrings, which would otherwise parse the whole server too."""
    for module in (_SDK, *_MODULES.values()):
        path = module.replace(".", "/")
        shutil.copytree(ROOT / "src" / path, directory / path, ignore=shutil.ignore_patterns("__pycache__"))
    (directory / "raftsched" / "__init__.py").touch()


def _group_of(name: str) -> str:
    if _is_error(getattr(client, name)):
        return "Errors"
    parts = {*client._MODULE_OF[name].split(".")}
    for title, modules in _GROUPS.items():
        if parts.intersection(modules.split()):
            return title
    raise SystemExit(f"add the module of {name} to _GROUPS in {__file__}")


def _linked(text: str) -> str:
    """Links each class and method that the text names, such as `Task.send`, to its documentation."""

    def link(name: re.Match[str]) -> str:
        package = _SDK if name[2] in client.__all__ else _MODULES["Testing"]
        return f"[{name[0]}][{package}.{name[1]}]"

    return re.sub(r"`(([A-Z]\w+)[.\w]*)`", link, text)


def _page(title: str, introduction: str | None, paths: list[str]) -> str:
    modules = " or ".join(dict.fromkeys(f"`{path.rpartition('.')[0]}`" for path in paths))
    return f"# {title}\n\n{introduction or f'Import these names from {modules}.'}\n\n" + "\n".join(
        map(_directive, paths)
    )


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
