"""The generated enums belong to the modules from which programs import them."""

import pickle
from enum import EnumType

from raftsched import client


def test_enums_are_pickled_under_their_public_modules() -> None:
    exported = [getattr(client, name) for name in client.__all__]
    members = [member for kind in exported if isinstance(kind, EnumType) for member in kind]
    pickled = pickle.dumps(members, protocol=0)
    assert b"raftsched.client.types.values\nJobState" in pickled
    assert b"raftsched.client.enums" not in pickled
    assert repr(pickle.loads(pickled)) == repr(members)
