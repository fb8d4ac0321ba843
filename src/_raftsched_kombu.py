"""Makes the URL scheme raftsched:// work in programs that never import raftsched.

kombu finds transports only in its table of aliases, and has no entry point for them. So raftsched_kombu.pth has every
interpreter import this module at its start. It imports nothing, and only waits for kombu and Celery to be loaded.

PYTEST_DONT_REWRITE: without this marker, pytest warns that a module of its plugin has been imported before it.
"""

import sys


def _register_scheme(module):
    getattr(module, "TRANSPORT_ALIASES", {}).setdefault("raftsched", "raftsched.celery:Transport")


def _watch_apps(module):
    if hasattr(module, "connect_on_app_finalize"):
        module.connect_on_app_finalize(_load_transport)


def _load_transport(app):
    """Imports the transport when an application with its URL is set up. Celery reads the settings then anyway.

    The import would otherwise be part of the first send: in each forked sender again, and within Airflow's timeout.
    """
    if str(app.conf.broker_write_url).lstrip().startswith("raftsched://"):
        from raftsched.celery import Transport  # noqa: F401


# What to do once a module has been loaded, by the module's name.
_ACTIONS = {"kombu.transport": _register_scheme, "celery._state": _watch_apps}


class _Loader:
    """Stands in for the real loader until the module runs."""

    def __init__(self, loader):
        self._loader = loader

    def __getattr__(self, name):
        return getattr(self._loader, name)

    def exec_module(self, module):
        module.__loader__ = module.__spec__.loader = self._loader
        self._loader.exec_module(module)
        _ACTIONS[module.__spec__.name](module)


class _Finder:
    """Leaves the search to the finders after it."""

    def find_spec(self, name, path=None, target=None):
        if name not in _ACTIONS or self not in sys.meta_path:
            return None
        for finder in sys.meta_path[sys.meta_path.index(self) + 1 :]:
            if hasattr(finder, "find_spec") and (spec := finder.find_spec(name, path, target)) is not None:
                if hasattr(spec.loader, "exec_module"):
                    spec.loader = _Loader(spec.loader)
                return spec
        return None


sys.meta_path.insert(0, _Finder())
for _name in _ACTIONS.keys() & sys.modules.keys():
    _ACTIONS[_name](sys.modules[_name])
