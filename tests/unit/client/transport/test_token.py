"""A program takes its token from an argument, a variable or a file."""

from pathlib import Path

import pytest

from raftsched.client import InvalidField
from raftsched.client.transport import token
from raftsched.client.transport.token import TokenSource


def sent(source: TokenSource) -> str:
    return dict(source.metadata()).get("authorization", "")


def test_the_argument_overrides_the_variable_which_overrides_the_file(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTSCHED_TOKEN", "of-variable\n")
    monkeypatch.setenv("RAFTSCHED_TOKEN_FILE", "missing")
    assert [sent(TokenSource(given)) for given in ("given", None, "")] == ["Bearer given", "Bearer of-variable", ""]


def test_the_file_may_be_replaced_while_the_program_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "token"
    file.write_bytes(b"\xef\xbb\xbf# the shop's\r\nfirst\r\n")
    monkeypatch.setenv("RAFTSCHED_TOKEN_FILE", str(file))
    monkeypatch.setattr(token, "_READ_EVERY_S", 0)
    source = TokenSource()
    file.write_text("")
    assert sent(source) == "Bearer first"
    file.write_text("second")
    assert sent(source) == "Bearer second"


@pytest.mark.parametrize("variable", ["RAFTSCHED_TOKEN", "RAFTSCHED_TOKEN_FILE"])
def test_an_error_names_the_variable_and_never_its_value(variable: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(variable, "a secret")
    with pytest.raises(InvalidField) as caught:
        TokenSource()
    assert caught.value.field == variable
    assert "secret" not in str(caught.value)
