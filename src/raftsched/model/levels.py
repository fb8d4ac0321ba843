"""Defines levels: the replicated version number that selects a cluster's behaviour and stored formats.

During a rolling upgrade, replicas of two releases stay identical because both follow the level in the replicated state,
not their own release. A change to replicated behaviour, the log, stored rows or messages between nodes takes effect
only once the cluster has reached the level that introduces it.
"""

from dataclasses import dataclass, replace

from raftsched.model.errors import NodeTooOld

LEVEL_8 = 8
LEVEL_9 = 9
LEVEL_10 = 10

# The first release that supports each level. A new cluster's first log entry passes through all of them.
RELEASE_OF_LEVEL = {
    1: "0.1.0",
    2: "0.2.0",
    3: "0.3.0",
    4: "0.4.0",
    5: "0.5.0",
    6: "0.6.0",
    7: "0.7.0",
    LEVEL_8: "1.0.0",
    LEVEL_9: "2.0.0",
    LEVEL_10: "3.0.0",
}

# The range of levels that this release supports.
LOWEST = LEVEL_8
HIGHEST = LEVEL_10
# The level of an empty store, at which every log begins.
FIRST = 1

# What differs between the levels: a name, the first level that has it, and what holds from that level on. Other modules
# compare a level only with these names, as in `context.level >= levels.LIVING_CIRCUITS`.

LIVING_CIRCUITS = 9  # A parent that fails after its worker has left counts against no worker.
REQUEST_IDS_FROM_DUE_TIME = 9  # The age of a request id that a caller has chosen counts from its one-offs' due time.
KEYS_OF_FINDERS = 9  # A completed dedup key also stays for each run that has found it.
INHERITED_LIMITS = 9  # A tenant's limit that sets no concurrency, or no rate, has that of the default limit.
CONDITIONAL_COMMANDS = 9  # A command about one job is rejected unless the job has one of the command's etags.
LONG_RETRIES = 9  # A job that is saved gets the long retry policy by default, and the limits of its worker's task.
REPLAYS_AFTER_RETIREMENT = 9  # The dead letters of a job that a deployment has replaced or pruned can be replayed.
COUNTED_ITEMS = 9  # A bulk action stores which items its preview has counted, and changes no others.
KEYS_OF_TENANTS = 9  # No send or replay changes another tenant's unfinished job that has its job key.
DELETED_DESCENDANTS = 9  # The deletion of a job also deletes its descendants.
FINAL_REMOVALS = 9  # A run cannot save its named schedule again after somebody else has removed it.
UNDONE_POSTPONEMENTS = 9  # A named schedule that gets a date back which its unfinished run covers keeps that run.
MISSED_TICKS_IN_TURN = 9  # Under the catch-up policy ALL, a missed tick waits for the job's unfinished runs.
LOCAL_INTERVAL_STARTS = 9  # An interval with a time zone stores the UTC offset of its start.
STORED_STANDINGS = 9  # A recurring job has a row while an unsuccessful run counts against it.
DORMANT_RUNS = 9  # The unstarted runs of a dormant job wait outside the ready queue.
KEPT_OVERLAP_SKIPS = 9  # Retention keeps the ticks that were skipped since a job's unfinished, newest execution fired.
DETAILED_JOURNALS = 9  # A journal stores the keys, tries and order of steps, and the names of sleeps.
UNKNOWN_FIELD_WAITS = 9  # An execution that workers refuse for an unknown field becomes a dead letter after an hour.
CHOSEN_REPLAYS = 9  # A replay forgets no step unasked, and fakes no lost result. A new payload drops old signals.
FAILED_TRIES = 9  # The failed try of a step counts as a failure, and its success ends a streak of such failures.
REMEMBERED_TICKS = 9  # A job runs no tick that a predecessor has run, or whose execution retention may have removed.
PAYLOAD_BOUNDARIES = 9  # A job stores which of its executions were created before its payload last changed.
CLEANUPS = 9  # A cancelled execution winds down, and then starts the jobs that its handler has named.
ROUNDS = 9  # A flow can continue with a new payload, an empty journal and queued signals. A journal has a size limit.
UNCLAIMED_STEPS = 9  # A step's completion can stand for the claim of the next step.
STOP_REASONS = 9  # A stopping handler's row says why its lease has ended.
RETAKEN_NAMES = 9  # A job that runs again takes its name back. The same call under that name supersedes a dead letter.
LOGGED_HEADS = 9  # A large store writes the heads of scattered jobs to a log, and to their pages later.
RELEASED_DEAD_STEPS = 10  # An UPSTREAM_FAILED job is examined again when an upstream's expired result waits for it.
CONDITIONAL_LIMITS = 10  # A change of a limit is rejected unless the limit has one of the command's etags.


def require(needed: int, current: int, *, field: str) -> None:
    """Raises NodeTooOld for a request field that needs a level above the cluster's."""
    if current < needed:
        release = RELEASE_OF_LEVEL[needed]
        message = f"needs level {needed}: raftsched {release} or later on every node, and no [upgrade] hold = true"
        raise NodeTooOld(message, field=field, release=release)


@dataclass(frozen=True, slots=True)
class Release:
    """The software that a node runs: its version, and the range of levels that it supports."""

    name: str
    lowest: int = LOWEST
    highest: int = HIGHEST
    # True if the node's setting `upgrade_hold` pins the cluster's level, so that it does not rise.
    pins_level: bool = False

    def at_level(self, level: int) -> "Release":
        """Returns the release without the levels below `level`, which the node's state has reached.

        A level never falls, so the node can no longer run those.
        """
        return replace(self, lowest=max(self.lowest, level))

    def is_compatible_with(self, other: "Release") -> bool:
        """Whether the two releases support a common level. Two nodes connect only if they do."""
        return self.lowest <= other.highest and other.lowest <= self.highest

    def __str__(self) -> str:
        supported = f"level {self.lowest}" if self.lowest == self.highest else f"levels {self.lowest} to {self.highest}"
        return f"{self.name} ({supported})"
