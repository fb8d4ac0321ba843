"""Keeps the import paths of modules that have moved since a release.

A released path names the same module object as the current path. Its classes are therefore identical, and patching
either path patches both. Importing `raftsched` installs the finder, which imports a module only when asked for it.
"""

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType


def _moved(source: str, target: str, modules: str) -> dict[str, str]:
    return {f"{source}.{module}": f"{target}.{module}" for module in modules.split()}


# The current path of each released path. tests/released/test_modules.py checks it against the released wheels.
MOVED = {
    **_moved(
        "raftsched",
        "raftsched.common",
        "access_tokens descriptors installation logs masking process_one saved_text system version",
    ),
    **_moved(
        "raftsched.client",
        "raftsched.client.types",
        "access alerts audit backfills broadcasts bulk_actions cluster_values ensured events explanations forecasts "
        "health journals policies progress queues runs schedules searches values workflow_values",
    ),
    **_moved("raftsched.client", "raftsched.client.attempt", "children dedup draining family notes"),
    "raftsched.client.failures": "raftsched.client.messages.failure_reports",
    "raftsched.client.filters": "raftsched.client.messages.filters",
    "raftsched.client.jobs": "raftsched.client.async_client",
    "raftsched.client.search_calls": "raftsched.client.calls.search_calls",
    "raftsched.client.sizes": "raftsched.common.sizes",
    "raftsched.client.span_export": "raftsched.client.tracing.span_export",
    "raftsched.client.spans": "raftsched.client.tracing.otel_spans",
    "raftsched.client.stored_jobs": "raftsched.client.internal.stored_jobs",
}


def keep_released_path(name: str) -> None:
    """Gives the classes of a moved module their released `__module__`. Call it in the module's last line.

    Pickles, journals and the errors of attempts name a class by its module, and earlier releases must find it there.
    """
    module = sys.modules[name]
    (released,) = (old for old, new in MOVED.items() if new == name)
    for value in vars(module).values():
        if isinstance(value, type) and value.__module__ == name:
            line = vars(value).get("__firstlineno__")
            value.__module__ = released
            # Python 3.13 deletes the line number at this assignment, and `inspect.getsource` needs it.
            if line is not None:
                setattr(value, "__firstlineno__", line)  # noqa: B010
    # `inspect` and `typing` look for a class's module here, and do not import it.
    sys.modules[released] = module


class MovedModules:
    """The finder and the loader of the released paths."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:  # noqa: ARG002
        return ModuleSpec(name, self) if name in MOVED else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        module = import_module(MOVED[spec.name])
        spec.loader_state = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Restores the module's own spec, which the import system has just replaced by that of the released path."""
        assert module.__spec__ is not None
        module.__spec__ = module.__spec__.loader_state
