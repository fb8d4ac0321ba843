"""Adds the files of the distribution `raftsched` to the wheel or the source archive.

In the repository they lie outside this directory, and in the source archive inside it. A static `force-include` could
name only one of these places, and symbolic links do not survive a checkout on Windows.
"""

from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

# These lie beside the package, and register the URL scheme with kombu. An editable installation gets them too.
_KOMBU_FILES = ("_raftsched_kombu.py", "raftsched_kombu.pth")


class SharedSource(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        root = Path(self.root)
        is_source_archive = (root / "PKG-INFO").exists()
        source = root if is_source_archive else root.parent.parent / "src"
        if not (source / "raftsched").is_dir():
            raise FileNotFoundError(f"{source} has no raftsched; build in a whole clone, or from a source archive")
        included = build_data["force_include"]
        for name in _KOMBU_FILES:
            included[str(source / name)] = name
        if version == "editable":
            return
        included[str(source / "raftsched")] = "raftsched"
        if not is_source_archive:
            included[str(source.parent / "proto" / "raftsched" / "v1")] = "raftsched/v1"
