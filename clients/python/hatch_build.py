"""Adds the files that pyproject.toml lists to the wheel or the source archive.

In the repository they lie outside this directory, and in the source archive inside it. A static `force-include` could
name only one of these places, and symbolic links do not survive a checkout on Windows.
"""

from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class SharedSource(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        root = Path(self.root)
        is_source_archive = (root / "PKG-INFO").exists()
        package = root / "raftsched" if is_source_archive else root.parents[1] / "src" / "raftsched"
        for name in self.config["top-level-files"]:
            build_data["force_include"][str(package.parent / name)] = name
        if version == "editable":
            return
        for pattern in self.config["files"]:
            if not (paths := sorted(package.glob(pattern))):
                raise FileNotFoundError(f"{package} has no {pattern}; build in a whole clone, or from a source archive")
            for path in paths:
                build_data["force_include"][str(path)] = path.relative_to(package.parent).as_posix()
