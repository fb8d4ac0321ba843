"""The labels that tie a job to its host, and to the declaration with `hosts` that `apply` has expanded into it."""

from raftsched.model.handler_sets import DECLARED_AS_LABEL as DECLARED_AS_LABEL
from raftsched.model.handler_sets import HOST_LABEL as HOST_LABEL
