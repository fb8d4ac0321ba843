"""The installed version."""

from raftsched.common.installation import CLIENT, SERVER, version_of

VERSION = version_of(SERVER) or version_of(CLIENT) or "unknown"
