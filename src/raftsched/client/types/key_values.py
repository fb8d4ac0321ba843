"""The values of `Client.write_keys`, `Client.read_keys` and `Client.set_members`."""

from datetime import timedelta
from typing import Self

from raftsched.client.messages.frozen import frozen


@frozen()
class KeyWrite:
    """One change for `Client.write_keys`. Build it with one of the class methods.

    Names have 1 to 200 characters, and values up to 4 MiB. `keep` is how long the key, or the whole set, stays from now
    on: 7 days by default, and for ever with `math.inf`. A set exists from the first write that names it.
    """

    action: str
    key: str = ""
    set_name: str = ""
    keep: timedelta | float | None = None
    value: bytes = b""
    final: bool = False
    position: int | None = None
    size: int = 0
    generation: int = 0
    if_version: int | None = None

    @classmethod
    def put(
        cls,
        key: str,
        value: bytes,
        *,
        keep: timedelta | float | None = None,
        final: bool = False,
        join: str = "",
        position: int | None = None,
        if_version: int | None = None,
    ) -> Self:
        """Stores a key. After a `final` put, puts are ignored until the key is deleted or expires.

        With `join`, the key and value also join that set, even if the put itself is ignored.

        With `if_version`, the put is ignored unless the key still has that version from `Client.read_keys`, or has no
        value if it is 0. If the version matches, the put replaces even a final value.
        """
        return cls("PUT", key, join, keep, value, final, position, if_version=if_version)

    @classmethod
    def delete(cls, key: str) -> Self:
        """Removes a key, even if it is final or claimed. A member of the same name stays in its set."""
        return cls("DELETE", key)

    @classmethod
    def join(
        cls,
        set_name: str,
        member: str,
        value: bytes = b"",
        *,
        keep: timedelta | float | None = None,
        final: bool = False,
        position: int | None = None,
    ) -> Self:
        """Adds a member, and stores no key. Joining again changes only its value, unless that was `final`."""
        return cls("JOIN", member, set_name, keep, value, final, position)

    @classmethod
    def leave(cls, set_name: str, member: str) -> Self:
        """Removes a member. The set is kept for the `keep` of its previous write."""
        return cls("LEAVE", member, set_name)

    @classmethod
    def expect(cls, set_name: str, size: int, *, keep: timedelta | float | None = None) -> Self:
        """Sets the number of members at which the set is complete, apart from those that `grow` adds."""
        return cls("EXPECT", "", set_name, keep, size=size)

    @classmethod
    def grow(cls, set_name: str, name: str, *, keep: timedelta | float | None = None) -> Self:
        """Expects one more member, once for each `name`. It may come before `expect`."""
        return cls("GROW", name, set_name, keep)

    @classmethod
    def clear(
        cls, set_name: str, label: str = "", *, keep: timedelta | float | None = None, generation: int = 0
    ) -> Self:
        """Starts a new, empty generation of the set, unless the current one was started with the same `label`.

        With `generation`, it leaves any other generation alone.
        """
        return cls("CLEAR", label, set_name, keep, generation=generation)


@frozen()
class KeyValue:
    """A key's value, with a version that changes with each value. A key without a value has None and the version 0."""

    value: bytes | None
    version: int
    final: bool


@frozen()
class SetStatus:
    """A set after a write."""

    # Changes when the set is cleared, or is written again after it has expired.
    generation: int
    member_count: int
    # None until the generation first has its expected size. From then on, the member whose join completed it, or "" if
    # `KeyWrite.expect` did.
    completed_by: str | None
