"""Mixed fleets: unlike jobs on unlike workers of the real SDK, with checks of shares, waits and idle slots."""
