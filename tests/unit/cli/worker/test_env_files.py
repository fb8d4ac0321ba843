"""Environment files are read as people write them, and their values are masked."""

import base64
import shlex
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsched.cli.worker.env_files import BadEnvFile, EnvFiles, parse
from raftsched.common.masking import StreamMask

SAMPLE = r"""# The database
; another comment
A=plain text  # why
export B = 'it'\''s $HOME # kept'
C="say \"a\\b\" \$1 \n" # why

D=a#b=c
E=
F="two
lines"
"""
VALUES = {
    "A": "plain text",
    "B": "it's $HOME # kept",
    "C": r'say "a\b" $1 \n',
    "D": "a#b=c",
    "E": "",
    "F": "two\nlines",
}


def files_with(path: Path, text: str) -> EnvFiles:
    path.touch(0o600)
    path.write_text(text)
    return EnvFiles([path])


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_a_file_is_read_however_it_was_saved(encoding: str, line_end: str) -> None:
    assert parse(SAMPLE.strip().replace("\n", line_end).encode(encoding), {}) == (list(VALUES.items()), [])


@given(st.text("a '\"\\#$\n;é"))
def test_a_value_that_is_quoted_for_a_shell_is_read_back(value: str) -> None:
    assert parse(f"NAME={shlex.quote(value)}".encode(), {}) == ([("NAME", value)], [])


@pytest.mark.parametrize("line", ["canary", "A='canary", 'A="x" canary', r"A=canary\x", "canary-1=x"])
def test_a_bad_line_is_skipped_and_named_but_not_quoted(tmp_path: Path, line: str) -> None:
    files = files_with(tmp_path / "env", f"A='1\n'\n{line}\nB='2'")
    assert files.read().values == {"A": "1\n", "B": "2"}
    (problem,) = files.check()
    assert problem.startswith(f"{tmp_path}/env: line 3: ")
    assert "canary" not in problem.removeprefix(str(tmp_path))


def test_a_shared_file_must_exist_at_the_start_and_keeps_its_values_later(tmp_path: Path) -> None:
    files = files_with(path := tmp_path / "env", "A=1")
    path.unlink()
    assert (files.read().values, files.check()) == ({"A": "1"}, [f"{path}: No such file or directory"])
    with pytest.raises(BadEnvFile, match="No such file"):
        EnvFiles([path])


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "cp1252"])
def test_another_encoding_stops_the_start_and_changes_no_value_later(tmp_path: Path, encoding: str) -> None:
    files = files_with(path := tmp_path / "ann.env", "A=1")
    path.write_bytes("A=geheim-ä".encode(encoding))
    for _ in range(2):
        assert files.check() == [f"{path}: line 1 is not UTF-8 text; save as UTF-8"]
        assert files.read().values == {"A": "1"}
    with pytest.raises(BadEnvFile, match=r"ann\.env: .*save as UTF-8"):
        EnvFiles([path])


def test_a_users_file_in_another_encoding_stops_only_that_users_commands(tmp_path: Path) -> None:
    (tmp_path / "ann.env").write_bytes("# Müller\nA=1".encode("cp1252"))
    (tmp_path / "bob.env").write_text("A=2")
    files = EnvFiles([], tmp_path)
    with pytest.raises(BadEnvFile, match=r"ann\.env: line 1 .*save as UTF-8"):
        files.read("ann")
    assert files.read("bob").values == {"A": "2"}
    (tmp_path / "ann.env").write_text("# Müller\nA=1", encoding="utf-8")
    assert files.read("ann").values == {"A": "1"}


def test_a_users_file_reaches_only_that_user(tmp_path: Path) -> None:
    (users := tmp_path / "users").mkdir(0o700)
    (tmp_path / "all").write_text("A=for-all\nB=1")
    (tmp_path / "outside.env").write_text("A=outside")
    (users / "ann.env").write_text("A=for-ann\na typo")
    files = EnvFiles([tmp_path / "all"], users)
    ann = files.read("ann")
    assert (ann.values, ann.mask("for-ann for-all"), len(files.check())) == ({"A": "for-ann", "B": "1"}, "*** ***", 1)
    for other in map(files.read, ("bob", "..", "../outside", str(tmp_path / "outside"))):
        assert (other.values["A"], other.mask("for-ann")) == ("for-all", "for-ann")
    (users / "ann.env").unlink()
    assert files.read("ann").values["A"] == "for-all"


@pytest.mark.parametrize(
    ("line", "output", "masked"),
    [
        ("PGPORT=5432\nDEBUG=1\nUSE_AUTH=true\nPATH=/usr/bin\nLEVEL=low", "5432 1 true /usr/bin low", None),
        ("PIN=1234\nDB_PASSWORD=abc\nX=letmein", "1234 abc letmein", "*** *** ***"),
        ("A=secret\nB=topsecret1", "topsecret1 secret", "*** ***"),
        ("CERT='first line\nsecond line'", "  first line\r\n  second line", "  ***\r\n  ***"),
        ("URL=postgres://ann:p%40ss@db/shop", "login p@ss failed", "login *** failed"),
        ("""A="it's <mine>" """, r"'it'\''s <mine>' it%27s%20%3Cmine%3E aXQncyA8bWluZT4K", "'***' *** ***4K"),
    ],
)
def test_which_values_are_masked(tmp_path: Path, line: str, output: str, masked: str | None) -> None:
    assert files_with(tmp_path / "env", line).read().mask(output) == (masked or output)


def test_a_change_takes_effect_unless_it_is_invalid(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    files = files_with(path := tmp_path / "env", "A=earlier")
    path.write_text("A=current")
    assert (files.read().values, files.read().mask("earlier current")) == ({"A": "current"}, "*** ***")
    assert not caplog.messages
    path.chmod(0o644)
    files.read()
    path.write_text("A='broken\nB=new")
    assert files.read().values == files.read().values == {"A": "current", "B": "new"}
    public, invalid = caplog.messages
    assert ("every user can read" in public, "line 1" in invalid) == (True, True)


@given(st.lists(st.text("ab", min_size=1, max_size=5), max_size=3), st.lists(st.text("abc", max_size=6), max_size=8))
def test_the_mask_does_not_depend_on_the_chunks(secrets: list[str], chunks: list[str]) -> None:
    encoded = [secret.encode() for secret in secrets]
    stream = StreamMask(encoded)
    pieces = b"".join(stream.feed(chunk.encode()) for chunk in chunks) + stream.feed(b"", is_last=True)
    assert pieces == StreamMask(encoded).feed("".join(chunks).encode(), is_last=True)
    assert not any(secret in pieces for secret in encoded)


@pytest.mark.parametrize(
    ("output", "masked"),
    [
        (b"a=hun\x1b[01;31m\x1b[Kter\x1b[m\x1b[K2-xyz\n", b"a=***\x1b[01;31m\x1b[K\x1b[m\x1b[K\n"),
        (b"\x1b[1ma=hunter\x1b(B\x1b[m2-xyz.", b"\x1b[1ma=***\x1b(B\x1b[m."),
        (b"\x1b[1mhunt\x1b[ming\x1b[", None),
        (b"a=hunter2-", b"a=***"),
        (b"a=hun\x1b[1mter\x1b[0", b"a=***\x1b[1m\x1b[0"),
        (b"a hunt", None),
    ],
)
def test_a_secret_is_masked_despite_colours_or_an_early_end(output: bytes, masked: bytes | None) -> None:
    for size in range(1, len(output) + 1):
        stream = StreamMask([b"hunter2-xyz"])
        pieces = b"".join(stream.feed(output[start : start + size]) for start in range(0, len(output), size))
        assert pieces + stream.feed(b"", is_last=True) == (masked or output)


@pytest.mark.parametrize("user", ["a", "al", "ann"])
@pytest.mark.parametrize("password", ["hunter", "hunter2", "hunter22"])
def test_a_password_is_masked_inside_a_login_in_base64(tmp_path: Path, user: str, password: str) -> None:
    (file := tmp_path / "secrets.env").write_text(f"PASSWORD={password}")
    assert "***" in EnvFiles([file]).read().mask(base64.b64encode(f"{user}:{password}\n".encode()).decode())
