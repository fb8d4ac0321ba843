"""Registers the URL scheme raftsched:// with kombu, for programs that never import raftsched.

kombu finds transports only in its table of aliases, and has no entry point for them. So raftsched_kombu.pth has every
interpreter import this module at its start. It imports nothing, and only waits for kombu's table to be loaded.

PYTEST_DONT_REWRITE: without this marker, pytest warns that a module of its plugin has been imported before it.
"""

import sys

_TABLE_MODULE = "kombu.transport"


def _register(module):
    getattr(module, "TRANSPORT_ALIASES", {}).setdefault("raftsched", "raftsched.celery:Transport")


class _Loader:
    """Stands in for the real loader until the module runs."""

    def __init__(self, loader):
        self._loader = loader

    def __getattr__(self, name):
        return getattr(self._loader, name)

    def exec_module(self, module):
        module.__loader__ = module.__spec__.loader = self._loader
        self._loader.exec_module(module)
        _register(module)


class _Finder:
    """Leaves the search to the finders after it."""

    def find_spec(self, name, path=None, target=None):
        if name != _TABLE_MODULE or self not in sys.meta_path:
            return None
        for finder in sys.meta_path[sys.meta_path.index(self) + 1 :]:
            if hasattr(finder, "find_spec") and (spec := finder.find_spec(name, path, target)) is not None:
                if hasattr(spec.loader, "exec_module"):
                    spec.loader = _Loader(spec.loader)
                return spec
        return None


if _TABLE_MODULE in sys.modules:
    _register(sys.modules[_TABLE_MODULE])
else:
    sys.meta_path.insert(0, _Finder())
