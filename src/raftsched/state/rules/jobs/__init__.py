"""Valid jobs, the writing and completing of jobs, their declarations, and the order of bulk actions."""
