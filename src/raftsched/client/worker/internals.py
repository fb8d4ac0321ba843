"""`WorkerInternals`, the part of the internal interface (see `client/internal/`) that wraps an App."""

from collections.abc import Callable

from raftsched.client.types.policies import RetryPolicy
from raftsched.client.worker.app import App
from raftsched.client.worker.handlers import HandlerRegistry
from raftsched.client.worker.hooks import Hooks
from raftsched.client.worker.session import Session


class WorkerInternals:
    """What the command line, the test kit and framework integrations need of an App, beyond its public names."""

    __slots__ = ("_worker",)

    def __init__(self, worker: App) -> None:
        self._worker = worker

    @property
    def handlers(self) -> HandlerRegistry:
        return self._worker._handlers

    @property
    def hooks(self) -> Hooks:
        return self._worker._hooks

    @property
    def session(self) -> Session | None:
        """The worker's session with the cluster; None while it has none."""
        link = self._worker._link
        return None if link is None else link.session

    @property
    def has_schedules(self) -> bool:
        """Whether the worker has schedules to register or to remove."""
        return self._worker._has_schedules

    def check_for_serving(self) -> None:
        """Runs the checks with which `App.serve` begins. Raises InvalidField."""
        self._worker._check_for_serving()

    def leave_errors_to_caller(self) -> None:
        """Keeps `App.serve` from logging the error that it raises, because its caller reports that error."""
        self._worker._is_in_run = True

    def set_location(self, module: str, attribute: str) -> None:
        """Says where the worker's child processes find their copy of the App."""
        self._worker._location = module, attribute

    def add_queue(self, queue: str) -> None:
        """Serves this queue too, unless the application has set `queues` explicitly."""
        self._worker._add_queue(queue)

    def setting_without(self, queue: str) -> str:
        """Returns the setting that keeps a framework's worker command from serving the queue; empty if none does."""
        return self._worker._setting_without(queue)

    def name_application(self, name: str, *, is_derived: bool) -> None:
        """Sets `application`. Unrelated projects may derive the same name, so a derived one proves no ownership."""
        self._worker.application = name
        self._worker._derived_application = name if is_derived else ""

    @property
    def default_retry(self) -> RetryPolicy | None:
        """The usual retry policy of a task without one; None if that is left to the cluster."""
        return self._worker._default_retry.usual

    def join_framework(
        self, *, packages: tuple[str, ...], time_zone: str, time_zone_advice: str, setting_without: Callable[[str], str]
    ) -> None:
        """Takes a framework's settings. Raises InvalidField for a task whose `cron` lacks a time zone that it needs.

        Args:
            packages: The application's packages, including those without tasks.
            time_zone: The time zone of a `cron` that names none. Empty means UTC.
            time_zone_advice: If it is not empty, such a `cron` is refused with this advice instead.
            setting_without: Implements the method of the same name.
        """
        self._worker._packages = packages
        self._worker._time_zone, self._worker._time_zone_advice = time_zone, time_zone_advice
        self._worker._setting_without = setting_without
        for task in self._worker.tasks.values():
            self._worker._with_time_zone(task.schedule)
