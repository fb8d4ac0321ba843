"""Gives the context's objects the types that they have up to level 6."""

from typing import cast

from raftsched.state.context import ApplyContext
from raftsched.state.earlier.paces.circuits import Circuits
from raftsched.state.earlier.paces.outliers import Outliers


def circuits_of(context: ApplyContext) -> Circuits:
    return cast("Circuits", context.limits.circuits)


def outliers_of(context: ApplyContext) -> Outliers:
    return cast("Outliers", context.worker_circuits)
