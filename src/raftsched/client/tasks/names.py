"""Task names in the registration of schedules: their packages, and their place in messages."""

from raftsched.client.errors import InvalidField

NO_TASK_WARNING = (
    "the schedule %s has no task here: if its task was deleted or renamed, cancel its job. See docs/tasks.md#schedules"
)


def package_of(task: str) -> str:
    """Returns the package that contains a task's module, or the module itself if it is in no package.

    That is "shop" for both "shop.tasks.bill" and "shop.bill".
    """
    module = task.rpartition(".")[0]
    return module.rpartition(".")[0] or module


def with_task_name(error: InvalidField, names: list[str], field: str) -> InvalidField:
    """Replaces a path such as "jobs[3]" in the error with the name of that task."""
    for index, name in enumerate(names):
        if error.field.startswith(place := f"{field}[{index}]"):
            error.field, error.message = error.field.replace(place, name, 1), error.message.replace(place, name)
    return error
