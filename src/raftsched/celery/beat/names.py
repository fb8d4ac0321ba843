"""The names under which an application's periodic tasks appear in the cluster."""

import uuid

from raftsched.celery.options import Options, application_of, handler_of, is_handler_under

# The queue of ticks and of beat's lease. It is apart from the tasks' queues, so that a backlog delays no tick.
_QUEUE = "celery.beat"
# The entry that beat adds by itself, which deletes old results.
CLEANUP = "celery.backend_cleanup"


class Names:
    """`main` is the name that the application has passed to `Celery`. It tells applications in a namespace apart."""

    def __init__(self, main: str | None, options: Options) -> None:
        self._main = main or "celery"
        self.queue = options.queue(_QUEUE)
        # The owner of the schedules.
        self.application = application_of(self._main)
        # An application that never owns a schedule.
        self.bystander = application_of(f"{self._main}:beat")
        self.lease_handler = handler_of(f"beat-lease:{self._main}")

    def schedule(self, entry_name: str) -> str:
        """Returns the name of an entry's job. It is its handler too, so only a process with that entry gets ticks."""
        return handler_of(f"beat:{self._main}:{entry_name}")

    def is_own_entry(self, job_name: str) -> bool:
        """Whether the job is that of an entry which this application has, or had. Celery's cleanup is not its own."""
        return is_handler_under(job_name, f"beat:{self._main}:") and job_name != self.schedule(CLEANUP)

    def last_run_key(self, entry_name: str) -> str:
        """Returns the dedup key that has the time at which beat has last sent the entry."""
        return f"celery/last-run/{uuid.uuid5(uuid.NAMESPACE_URL, self.schedule(entry_name))}"
