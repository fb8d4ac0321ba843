"""The system's files are read as PAM reads them. The expected values are those that Debian 12's cron gives."""

import grp
import resource
from pathlib import Path

import pytest

from raftsched.cli.worker import pam_files
from raftsched.common.system import Account

ENVIRONMENT = r"""# comment \
  export A="two words"
B='a # b'
C=$HOME\x\
y
D=1
D
E = 1
LANG=first
"""
LIMITS = """ann soft nofile 700
* soft nofile 600
* hard nofile 900
@{group} - stack 4096 # comment
* - stack 5000
* soft core 10
* soft as bad
0:10 soft cpu 2
bob -
"""


@pytest.fixture
def etc(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(pam_files, "_ETC", tmp_path)
    (tmp_path / "default").mkdir()
    (tmp_path / "security/limits.d").mkdir(parents=True)
    return tmp_path


def test_variables_are_not_read_as_a_shell_would(etc: Path) -> None:
    (etc / "environment").write_text(ENVIRONMENT)
    (etc / "default/locale").write_text('LANG="C.UTF-8"')
    assert pam_files.variables() == {"A": "two words", "B": "a ", "C": r"$HOME\xy", "LANG": "C.UTF-8"}


def test_the_most_specific_limit_wins_and_then_the_last(etc: Path) -> None:
    (etc / "security/limits.conf").write_text(LIMITS.format(group=grp.getgrgid(0).gr_name))
    (etc / "security/limits.d/more.conf").write_text("* soft core 20\n* soft nofile 650")
    assert pam_files.resource_limits(Account("ann", 4321, 0, "/")).limits == {
        resource.RLIMIT_NOFILE: [700, 900],
        resource.RLIMIT_STACK: [4096 * 1024] * 2,
        resource.RLIMIT_CORE: [20 * 1024, None],
    }
    assert pam_files.resource_limits(Account("root", 0, 0, "/")).limits == {resource.RLIMIT_CPU: [120, None]}
    assert not pam_files.resource_limits(Account("bob", 4322, 0, "/")).limits
