"""Refuses cron expressions whose weekday numbers may be Quartz's, unless the job has that expression already."""

from raftsched.internal.v1 import command_pb2
from raftsched.model.cron import normalized
from raftsched.model.cron_dialects import translate_dialect, weekday_ambiguity
from raftsched.model.cron_input import is_hashed
from raftsched.model.errors import InvalidField
from raftsched.v1 import job_pb2


def ambiguous_expressions(cron: job_pb2.Cron) -> dict[str, str]:
    """Returns the schedule's ambiguous expressions by their fields."""
    if "?" not in cron.expression and not (cron.more_expressions or cron.exclude):
        return {}
    fields = {"expression": cron.expression}
    for name in ("more_expressions", "exclude"):
        fields |= {f"{name}[{at}]": text for at, text in enumerate(getattr(cron, name))}
    return {field: text for field, text in fields.items() if weekday_ambiguity(text)}


def check_weekdays(cron: job_pb2.Cron, stored: job_pb2.Cron | command_pb2.Schedule | None = None) -> None:
    """Raises InvalidField, with a field path that starts with "cron.". `stored` is the job's present schedule."""
    for field, text in ambiguous_expressions(cron).items():
        kept = (stored.expression, *stored.more_expressions, *stored.exclude) if stored else ()
        if not any(_is_stored_as(text, one) for one in kept):
            raise InvalidField(weekday_ambiguity(text), field=f"cron.{field}")


def _is_stored_as(text: str, stored: str) -> bool:
    """A hashed field is stored as a number, and long names as short ones."""
    given, kept = translate_dialect(normalized(text)).split(), stored.split()
    return len(given) == len(kept) and all(
        one == other or is_hashed(one) for one, other in zip(given, kept, strict=True)
    )
