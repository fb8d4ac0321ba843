"""Ends level 6's paces, open breakers and ejections, which level 7 cannot read. Further failures begin them again."""

from raftsched.state.context import ApplyContext
from raftsched.state.earlier.paces.failing_handlers import remove_circuits
from raftsched.state.earlier.paces.parts import circuits_of, outliers_of


def end_level(context: ApplyContext) -> None:
    circuits, outliers = circuits_of(context), outliers_of(context)
    context.limits_eased(remove_circuits(context, sorted(circuits.by_slot)))
    circuits.remove_baselines({*circuits.baselines})
    for session, pools in sorted(outliers.windows.by_session.items()):
        for pool in sorted(pools):
            outliers.forget(session, pool)
