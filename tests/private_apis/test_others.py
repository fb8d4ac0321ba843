"""Django, SQLAlchemy, pytest, protobuf and hpack."""

import subprocess
import sys

import pytest
import sqlalchemy
from google.protobuf.internal.enum_type_wrapper import EnumTypeWrapper
from hpack.hpack import encode_integer

from raftsched.v1 import cluster_pb2
from tests.unit.pages import ROOT
from tests.waiting import DEADLINE_S


def test_django_and_its_beat() -> None:
    command = [sys.executable, "-m", f"{__package__}.django_checks"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=DEADLINE_S)
    assert done.returncode == 0, done.stderr
    assert "Ran 0 tests" not in done.stderr


@pytest.mark.parametrize("level", ["AUTOCOMMIT", "SERIALIZABLE"])
def test_sqlalchemy_knows_the_configured_isolation_level(level: str) -> None:
    engine = sqlalchemy.create_engine("sqlite://", isolation_level=level)
    with engine.connect() as connection:
        assert connection._is_autocommit_isolation() is (level == "AUTOCOMMIT")
    engine.dispose()


def test_pytest_lists_the_packages_that_it_rewrites(pytestconfig: pytest.Config) -> None:
    """The plugin does without this list, since an error there would stop every run of pytest."""
    pytest.register_assert_rewrite("never_imported")
    rewritten = pytestconfig.pluginmanager.rewrite_hook._must_rewrite
    rewritten.remove("never_imported")
    assert "raftsched" not in rewritten


def test_protobuf_wraps_its_enums() -> None:
    assert isinstance(cluster_pb2.NodeHealth, EnumTypeWrapper)


def test_hpack_encodes_an_integer() -> None:
    """The example of RFC 7541, C.1.2."""
    assert encode_integer(1337, 5) == bytes((31, 154, 10))
