"""A checksum in every stored row, from level 6 on, so that corrupt data is neither used nor passed on.

`Writer` adds the checksums, and `Writer`, `View` and `Scan` verify them. All other code, and the digest, see rows
without them. A rewrite must first read its row, so it cannot give corrupt data a valid checksum.

* `layout`: the stored form of a row.
* `coverage`: which rows have that form yet.
* `cursor`: reads that also notice a corrupt key.
* `migration`: adds checksums to the rows of earlier levels.
* `correction`: undoes flipped bits, for a salvage.
"""
