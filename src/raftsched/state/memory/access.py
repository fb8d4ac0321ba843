"""An in-memory copy of the grants and the access mode, which the API checks before each call.

The access mode says whether the cluster is open to all callers, or checks their roles.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import takewhile

from raftsched.internal.v1.grants_pb2 import PutGrant
from raftsched.model.grants import ANY, end_ms
from raftsched.store.jobs.declarations import with_prefix
from raftsched.store.meta import meta_keys
from raftsched.store.writer import Writer
from raftsched.v1.access_pb2 import ACCESS_MODE_OPEN, GRANT_KIND_PERSON, Grant


@dataclass(frozen=True, eq=False)
class AccessState:
    """An immutable snapshot of the grants. The core thread replaces it at each change, so any thread may read it.

    `mode` is a value of raftsched.v1.AccessMode. `by_name` has each grant as it is stored, with the hash of its token.
    """

    mode: int
    by_name: Mapping[str, PutGrant]

    @classmethod
    def load(cls, writer: Writer) -> "AccessState":
        meta = writer.tables.meta
        stored = [PutGrant.FromString(value) for _, value in with_prefix(writer, meta, meta_keys.META_GRANT)]
        mode = int.from_bytes(writer.get(meta, meta_keys.META_ACCESS_MODE) or b"")
        return cls(mode or ACCESS_MODE_OPEN, {one.grant.name: one for one in stored})

    @cached_property
    def by_hash(self) -> Mapping[bytes, Grant]:
        """The grants that have a token, by the SHA-256 hash of the token.

        A replaced token may stay valid for a while, its *overlap*. It maps to its former grant, which expires at the
        end of the overlap.
        """
        every = (one for stored in self.by_name.values() for one in (stored, *stored.replaced))
        return {one.token_sha256: one.grant for one in every if one.token_sha256}

    @cached_property
    def expiring(self) -> Sequence[Grant]:
        """The grants that have an expiry time, earliest first."""
        found = (one.grant for one in self.by_name.values() if one.grant.HasField("expire_time"))
        return sorted(found, key=lambda grant: (end_ms(grant), grant.name))

    def removable(self, until_ms: int) -> list[str]:
        """Returns the names of the grants that had expired by this time, with all their tokens; earliest first.

        A person's grant is omitted while there is a grant for everyone, which would otherwise admit that person again.
        """
        admits_everyone = self.find(GRANT_KIND_PERSON, ANY) is not None
        return [
            grant.name
            for grant in takewhile(lambda grant: end_ms(grant) <= until_ms, self.expiring)
            if not (admits_everyone and grant.kind == GRANT_KIND_PERSON and grant.name != ANY)
            and all(end_ms(one.grant) <= until_ms for one in self.by_name[grant.name].replaced)
        ]

    def find(self, kind: int, name: str) -> Grant | None:
        stored = self.by_name.get(name)
        return stored.grant if stored is not None and stored.grant.kind == kind else None
