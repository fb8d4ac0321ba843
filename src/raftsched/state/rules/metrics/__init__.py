"""Records about the work: the audit trail, the figures for metrics, traces and the execution index."""
