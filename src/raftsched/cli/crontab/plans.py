"""Plans an import: gives each line its job and its name, and decides which of the other jobs are pruned.

A job keeps the name that it has, so a name such as db1/pg_dump-2 never passes from one line to another. The plan makes
no call itself. It learns the existing jobs from the cluster or from a file that was written earlier.
"""

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from raftsched.cli.crontab.file import Crontab, Remark
from raftsched.cli.crontab.jobs import ImportedJob, ImportOptions, ValidLine, check_lines, spec_of_line, traits_of
from raftsched.cli.crontab.kept_options import KeptOptions
from raftsched.cli.crontab.matching import Matching, Traits, match
from raftsched.client import JobSpec
from raftsched.inputs.weekdays import check_weekdays
from raftsched.model.errors import InvalidField
from raftsched.v1 import job_pb2

_NO_PROGRAM = "command"


@dataclass(frozen=True)
class PlannedJob:
    """A line, and what its job is to be. `job` is the existing job, if any, and `was` has that job's traits."""

    line: ValidLine
    spec: JobSpec
    job: ImportedJob | None
    was: Traits | None

    @property
    def is_renamed(self) -> bool:
        return self.job is not None and self.job.name != self.spec.name


@dataclass
class ImportPlan:
    """Each existing job that may still run is in `planned` or in `gone`, unless a line is refused.

    A plan with a refused line is not carried out, and has no `gone`.
    """

    options: ImportOptions
    planned: list[PlannedJob] = field(default_factory=list)
    refused: list[Remark] = field(default_factory=list)
    # The jobs whose line has been removed.
    gone: list[ImportedJob] = field(default_factory=list)
    notes: list[Remark] = field(default_factory=list)
    warnings: list[Remark] = field(default_factory=list)
    # Whether there are lines, but neither --tz nor an earlier import gives the zone. Such a plan is only shown.
    lacks_time_zone: bool = False


def plan_import(
    crontab: Crontab,
    options: ImportOptions,
    jobs: Sequence[ImportedJob] = (),
    is_foreign: Callable[[str], bool] = lambda _name: False,
    *,
    may_rename: bool = True,
    former: Sequence[ImportedJob] = (),
) -> ImportPlan:
    """Plans the import of a crontab whose existing jobs are `jobs`, oldest first.

    `is_foreign` says whether a job outside `jobs` has a name. Without `may_rename`, all existing jobs keep their names.
    If there are no `jobs`, the omitted options come from `former`: cancelled jobs, or those of a written file.
    """
    kept = KeptOptions(crontab, options, jobs or former)
    lines, invalid = check_lines(crontab, kept.common)
    plan = ImportPlan(
        kept.common, refused=[*crontab.refused, *invalid], lacks_time_zone=bool(lines) and kept.lacks_time_zone
    )
    traits = traits_of(jobs, lines)
    # A line that takes its user from its job cannot be recognized by that user.
    comparable = [replace(one, user=kept.common.user) for one in traits] if kept.keeps_user else traits
    matching = match([line.traits for line in lines], comparable)
    undecided = _refuse_ambiguous(plan, lines, jobs, matching)
    own_jobs = {line: jobs[job] for line, job in matching.jobs.items()}
    undecided |= _refuse_quartz_weekdays(plan, lines, own_jobs)
    accepted = {position: line for position, line in enumerate(lines) if position not in undecided}
    matched = set(matching.jobs.values())
    if not plan.refused:
        plan.gone = [job for position, job in enumerate(jobs) if position not in matched and not job.has_ended]
    own_jobs = {line: job for line, job in own_jobs.items() if line in accepted}
    names = _Names(plan, jobs, is_foreign, may_rename=may_rename).choose(accepted, own_jobs)
    for position, line in accepted.items():
        own, was = own_jobs.get(position), traits[matching.jobs[position]] if position in own_jobs else None
        own_options = kept.of_line(own)
        own_line = line.with_options(own_options)
        spec = spec_of_line(own_line, names[position], own_options, own.spec if own else None, was)
        plan.planned.append(PlannedJob(own_line, kept.with_record(spec, own, is_sync=may_rename), own, was))
    plan.notes += kept.notes()
    _warn_of_lost_jobs(plan, [traits[at] for at, job in enumerate(jobs) if job.is_paused and at not in matched])
    return plan


def _refuse_ambiguous(
    plan: ImportPlan, lines: Sequence[ValidLine], jobs: Sequence[ImportedJob], matching: Matching
) -> set[int]:
    """Refuses the ambiguous lines that could run against a pause, and returns them. The others become new jobs."""
    refused: dict[int, Remark] = {}
    for some, rivals in matching.ambiguous:
        if any(jobs[job].is_paused for job in rivals):
            reason = (
                f"cannot tell whether this is the line of {_listed([jobs[job].name for job in rivals])}; make one "
                "change at a time, or write the job's name above its line, as in `# name: backup`"
            )
            refused |= {line: Remark(lines[line].entry.line, lines[line].entry.text, reason) for line in some}
    plan.refused += refused.values()
    return set(refused)


def _refuse_quartz_weekdays(plan: ImportPlan, lines: Sequence[ValidLine], jobs: Mapping[int, ImportedJob]) -> set[int]:
    """Refuses the lines whose weekday numbers the cluster would refuse, and returns them."""
    refused = set()
    for position, line in enumerate(lines):
        stored = job_pb2.Cron(expression=jobs[position].spec.cron) if position in jobs else None
        try:
            check_weekdays(job_pb2.Cron(expression=line.entry.expression), stored)
        except InvalidField as error:
            plan.refused.append(Remark(line.entry.line, line.entry.text, error.message))
            refused.add(position)
    return refused


def _listed(names: Sequence[str]) -> str:
    return " or ".join(names[:3]) + (f" or {len(names) - 3:,} more" if len(names) > 3 else "")


def _warn_of_lost_jobs(plan: ImportPlan, paused: Collection[Traits]) -> None:
    """Warns of each new line that may be an edit of a paused line, too large an edit to be recognized."""
    names = {one.program: one.name for one in paused if one.program}
    for one in plan.planned:
        if one.job is None and (name := names.get(one.line.traits.program)):
            reason = f"this line is a new job, and does not share the pause of {name}, which has the same program"
            plan.warnings.append(Remark(one.line.entry.line, one.line.entry.text, reason))


class _Names:
    """Chooses the names of one plan."""

    def __init__(
        self, plan: ImportPlan, jobs: Sequence[ImportedJob], is_foreign: Callable[[str], bool], *, may_rename: bool
    ) -> None:
        self._plan, self._is_foreign, self._may_rename = plan, is_foreign, may_rename
        self._host = plan.options.queue
        # The names of the existing jobs. Only a comment, or a move from another host, can give one to another job.
        self._existing = {job.name for job in jobs}
        # The names that no further line can get.
        self._used = set() if may_rename else set(self._existing)
        # The highest number that has been tried after each stem.
        self._numbers: Counter[str] = Counter()

    def choose(self, lines: Mapping[int, ValidLine], jobs: Mapping[int, ImportedJob]) -> dict[int, str]:
        """Returns the name for each line. `jobs` has the existing jobs of the lines."""
        names = {} if self._may_rename else {line: job.name for line, job in jobs.items()}
        for position, line in lines.items():
            if line.traits.given_name and position not in names:
                if self._claim(name := f"{self._host}/{line.traits.given_name}"):
                    names[position] = name
                else:
                    reason = f"another job has the name {name}, so this line's job gets a different one"
                    self._plan.warnings.append(Remark(line.entry.line, line.entry.text, reason))
        # The jobs that are on this host already go first.
        for position, job in sorted(jobs.items(), key=lambda item: item[1].host != self._host):
            name = job.name if job.host == self._host else f"{self._host}/{job.name.removeprefix(f'{job.host}/')}"
            if position not in names and job.name and not job.has_hashed_name and self._claim(name):
                names[position] = name
        for position, line in lines.items():
            if position not in names:
                names[position] = self._numbered(line.traits.given_name or line.traits.program or _NO_PROGRAM)
        return names

    def _claim(self, name: str) -> bool:
        if name in self._used or (name not in self._existing and self._is_foreign(name)):
            return False
        self._used.add(name)
        return True

    def _numbered(self, stem: str) -> str:
        while True:
            self._numbers[stem] += 1
            name = f"{self._host}/{stem}" + (f"-{self._numbers[stem]}" if self._numbers[stem] > 1 else "")
            if name not in self._existing and self._claim(name):
                return name
