"""Code that only earlier levels run. It must keep making the same writes, which the golden logs check."""
