"""The labels that tie a job to its host, and to the declaration with `hosts` that `apply` has expanded into it."""

HOST_LABEL = "host"
DECLARED_AS_LABEL = "declared-as"
