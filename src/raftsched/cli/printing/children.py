"""Formats the parent and the children of a job or an execution."""

from raftsched.client import ChildCounts, Execution, Job


def counts_text(counts: ChildCounts) -> str:
    """Returns a text such as "600 (12 unfinished, 586 succeeded, 2 failed)"."""
    parts = {"unfinished": counts.unfinished, "succeeded": counts.succeeded, "failed": counts.failed}
    listed = ", ".join(f"{count:,} {word}" for word, count in parts.items() if count)
    return f"{counts.total:,} ({listed})" if listed else "0"


def family_facts(found: Job | Execution) -> list[tuple[str, str | None]]:
    parent, children = found.parent, found.children
    return [
        ("parent", f"job {parent.job_id}, execution {parent.execution_id}" if parent else None),
        ("children", counts_text(children) if children else None),
    ]
