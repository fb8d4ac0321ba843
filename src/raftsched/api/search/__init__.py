"""Code that all list calls share: filter validation, page tokens, and searches with a bounded cost per page."""
