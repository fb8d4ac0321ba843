"""LMDB's files as bytes on a disk: their structure, space and durability, and backups."""
