"""The error for an empty token file says that it is empty."""

from pathlib import Path

import pytest

from raftsched.cli.node.http_options import read_token
from raftsched.client import SyncClient
from raftsched.client.errors import InvalidField


@pytest.mark.parametrize("text", ["", "\n# a comment\n"])
def test_an_empty_token_file_is_called_empty(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    path = tmp_path / "token"
    path.write_text(text)
    with pytest.raises(ValueError, match="is empty"):
        read_token(path)
    monkeypatch.delenv("RAFTSCHED_TOKEN", raising=False)
    monkeypatch.setenv("RAFTSCHED_TOKEN_FILE", str(path))
    with pytest.raises(InvalidField, match="is empty"):
        SyncClient(["127.0.0.1:1"])
