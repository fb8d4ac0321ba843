"""A checksum in every stored row, so that corrupt data is neither used nor passed on.

`Writer` adds the checksums, and `Writer`, `View` and `Scan` verify them. All other code, and the digest, see rows
without them. A rewrite must first read its row, so it cannot give corrupt data a valid checksum.

* `layout`: the stored form of a row.
* `coverage`: which rows have that form. In a settled state, all do.
* `cursor`: reads that also notice a corrupt key.
* `new_store`: adds checksums to a new cluster's first rows.
* `correction`: undoes flipped bits, for a salvage.
"""

# Every row has a checksum. A corrupt index or counter does as much harm as a corrupt payload. So every row has four
# bytes that each read verifies. A checksum of the whole state would be cheaper, but could be verified only by reading
# everything.
#
# A node stops at a corrupt row instead of skipping it, since it would otherwise decide differently from its peers.
