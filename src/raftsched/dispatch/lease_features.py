"""Lists the features that a lease announces. A worker may use each of them only if its lease does."""

from raftsched.model import levels
from raftsched.v1 import worker_pb2

# A serialized LeaseBatch with only these flags, by level. Merging it into a lease costs less than setting them.
ENCODED_FEATURES = {
    level: worker_pb2.LeaseBatch(
        has_journals=True,
        allows_large_results=True,
        allows_large_steps=True,
        keeps_long_output=True,
        allows_start_claims=True,
        has_detailed_journals=level >= levels.DETAILED_JOURNALS,
    ).SerializeToString()
    for level in levels.RELEASE_OF_LEVEL
}
