"""The image and the runtime that the soak tests share."""

import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.cluster.namespaces import require_namespaces
from tests.containers.runtime import Runtime, build_image

APPLICATION = """
from raftsched.client import Worker

app = Worker()

@app.task
def double(number: int) -> int:
    return 2 * number

@app.task(every=2)
def tick() -> None:
    print("ticked", flush=True)
"""


@pytest.fixture(scope="package")
def image() -> Iterator[Path]:
    require_namespaces()
    # The image's user cannot enter pytest's directories.
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        build_image(Path(name))
        yield Path(name)


@pytest.fixture
def runtime(image: Path) -> Iterator[Runtime]:
    with closing(Runtime(image)) as opened:
        (image / "app/app.py").write_text(APPLICATION)
        yield opened
        print(*(f"--- {name}\n{process.tail(15)}" for name, process in opened.running.items()), sep="\n")
