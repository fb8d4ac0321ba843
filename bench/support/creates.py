"""Converts create requests as a node does, in this checkout and in the previous release."""

from functools import partial

from raftsched.api.jobs import creation
from raftsched.model import levels

# Release 1.0.0 builds the commands of its lowest level unless it is told another.
_OPTIONS = {"level": levels.HIGHEST} if levels.LOWEST == levels.FIRST else {}
convert_request = partial(creation.convert_request, **_OPTIONS)
