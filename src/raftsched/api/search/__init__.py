"""Valid filters, the pages of a search, and bulk actions."""
