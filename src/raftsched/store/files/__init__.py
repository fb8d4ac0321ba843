"""Works on LMDB's files directly: structure checks, disk space, durable renames, and the format of backups."""
