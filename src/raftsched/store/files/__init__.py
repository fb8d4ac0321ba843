"""Works on LMDB's files directly: structure checks, disk space, the page cache, durable renames, and backups."""
