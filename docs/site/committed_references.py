"""Writes the two generated pages that are committed for readers of the plain files. The argument is their directory."""

import sys
from pathlib import Path

import metrics
import node_settings

_NOTICE = "<!-- Generated from the source by docs/build. Do not edit. -->\n"

if __name__ == "__main__":
    for name, text in {"metrics.md": metrics.page(), "node-settings.md": node_settings.page()}.items():
        Path(sys.argv[1], name).write_text(f"{text}\n{_NOTICE}", encoding="utf-8")
