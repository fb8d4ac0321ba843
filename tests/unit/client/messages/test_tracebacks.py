"""A stored traceback keeps the application's frames, however deep the libraries go."""

from collections.abc import Callable
from typing import Any

import pytest

from raftsched.client.messages.failure_reports import MAX_ERROR_BYTES, describe

LIBRARY = "/venv/lib/python3.11/site-packages/orm/db.py"


def calling(filename: str, name: str, inner: Callable[[], None], depth: int = 1) -> Callable[[], None]:
    """Wraps a function in `depth` frames that appear to come from `filename`."""
    for _ in range(depth):
        scope: dict[str, Any] = {"inner": inner}
        exec(compile(f"def {name}(): inner()", filename, "exec"), scope)
        inner = scope[name]
    return inner


@pytest.mark.parametrize("directory", ["/srv/shop", "/venv/lib/python3.11/site-packages/shop"])
@pytest.mark.parametrize("message", ["duplicate key", "long " * 2_000], ids=["short", "long"])
def test_frames_of_the_application_outlast_those_of_libraries(directory: str, message: str) -> None:
    def execute() -> None:
        raise ValueError(message)

    save = calling(f"{directory}/models.py", "save_order", calling(LIBRARY, "insert", execute, 20))
    handler = calling(f"{directory}/jobs.py", "import_orders", calling(LIBRARY, "atomic", save, 20))
    with pytest.raises(ValueError, match=message[:9]) as raised:
        handler()
    text = describe(raised.value.with_traceback(raised.tb.tb_next))
    assert text.startswith(f"ValueError: {message[:1_000]}")
    assert len(text.encode()) <= MAX_ERROR_BYTES
    assert text.index("in import_orders") < text.index("[20 more frames]") < text.index("in save_order")
    assert text.endswith("raise ValueError(message)")
