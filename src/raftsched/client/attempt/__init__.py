"""The machinery behind a handler's `Context`: dedup keys, children, notes, captured output and the drain signal."""
