"""Stops a feature at its start if a library lacks a private name that the feature uses.

tests/private_apis tests what each private name means. This check is for the user's installation, in which a
library may be newer than any that was tested.
"""

from collections.abc import Iterable
from operator import attrgetter

from raftsched.common.installation import NotInstalled


def require_private_names(owner: object, names: Iterable[str], *, feature: str, library: str, advice: str) -> None:
    """Raises NotInstalled unless `owner` has all these attributes, which may be dotted.

    `library` includes the installed version, and `advice` says what to install instead.
    """
    for name in names:
        try:
            attrgetter(name)(owner)
        except AttributeError as error:
            raise NotInstalled(f"{feature} cannot run with {library}, which has no {name}: {advice}") from error
