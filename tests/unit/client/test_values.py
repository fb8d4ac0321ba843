"""The generated enums keep the import paths that the pickles of every release name."""

import pickle
from enum import EnumType

from raftsched import client


def test_enums_are_pickled_under_their_public_modules() -> None:
    exported = [getattr(client, name) for name in client.__all__]
    members = [member for kind in exported if isinstance(kind, EnumType) for member in kind]
    pickled = pickle.dumps(members, protocol=0)
    assert b"raftsched.client.values\nJobState" in pickled
    assert b"raftsched.client.enums" not in pickled
    assert repr(pickle.loads(pickled)) == repr(members)
