"""Keeps what each member of a ledger (ledgers.py) holds, and how much time it has used.

An account has these columns (store/queues/account_rows.py). Times are in units of 1 / PER_MS milliseconds.

* USED: the member's virtual time, which grows by its slot time divided by its weight. A lease is charged the expected
  time at once (tiers.py), and the charge is corrected when the lease ends.
* CLOCK: the virtual time of the members below this account. One that is behind it, or has no account, counts as being
  at it, so an idle member saves up no credit. Virtual times wrap around, and only their differences have a meaning.
* COST: the expected slot time of one execution. It is the mean of about SAMPLES recent ones, or else a guess.
* PEAK: the longest recent slot time of one execution.
* WEIGHT, CHARGED_MS: the weight and the time of the latest charge. LEDGER: the key of the root.

Only a lease that has to choose opens accounts. A cluster without a backlog has none, and does not count what is held.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

import numpy as np

from raftsched.model.limits import HOUR_MS
from raftsched.model.transitions import ExecutionState
from raftsched.state.memory.catalog import Catalog
from raftsched.state.scheduler.shares import ledgers
from raftsched.state.scheduler.shares.by_account import ByAccount
from raftsched.state.scheduler.shares.hash_table import HashTable
from raftsched.state.scheduler.shares.ledgers import RESOURCE_MASK, Resource
from raftsched.state.scheduler.shares.worker_pools import WorkerPools
from raftsched.store import arrays, rows
from raftsched.store.arrays import Ints
from raftsched.store.executions.batch import RECORD, ExecutionBatch
from raftsched.store.jobs import key_holders
from raftsched.store.queues.account_rows import CHARGED_MS, COLUMNS, COST, LEDGER, PEAK, PER_ROW, SAMPLES, USED, WEIGHT
from raftsched.store.queues.ready_blocks import LOWEST_RANK
from raftsched.store.writer import Writer

# The weights of priorities, and the usual ones of tenants, divide this without a remainder.
PER_MS = 45_360
# An execution counts as at most this long, which keeps all sums within 64 bits.
LONGEST_MS = 6 * HOUR_MS
# A slot counts as held for at most this long beyond the run time. Otherwise a node that is behind would make all
# executions look too long for a prefetch, and the smaller leases would keep it behind.
_MOST_OVERHEAD_MS = 250
# With more lease blocks than this, held executions are counted even while nothing is contended.
FEW_LEASES = 256
# Earlier executions weigh at most this much in a new COST.
_MOST_SAMPLES = 3
# Beyond this many accounts, the quarter that was charged longest ago is removed.
MAX_ACCOUNTS = 65_536
# Contention is over once no lease has had to choose for this long, and one finds no backlog.
QUIET_MS = 10_000
# The unused keys among the counts of held executions are dropped whenever the keys have multiplied by this.
_SPARSE = 4


class Granted(NamedTuple):
    """Executions that are being leased, each to the session at its position in `owners`."""

    taken: ExecutionBatch
    sessions: list[int]
    owners: Ints


class Accounts:
    """The table `share_accounts` with a complete copy in memory, and the leased executions under each account's key.

    Only the core thread uses it. Invariants:

    * `table` and the store differ only in the rows of `_unwritten`. All replicas have the accounts in the same order.
    * `_held` agrees with the stored leases, the stopping handlers and `_granted` for the resources in `_counted`, and
      has no others.
    * After `start`, `_counted` has the resource of each account, apart from RATE. Further ones change no decision.

    `_held` is not stored. All leases are counted again when a kind of resource becomes contended, and when a session
    with leases changes its pool.
    """

    def __init__(
        self, writer: Writer, catalog: Catalog, pools: WorkerPools, read: Callable[[Ints], ExecutionBatch]
    ) -> None:
        self._writer = writer
        self._catalog = catalog
        self.read = read
        self.pools = pools
        pools.has_stopping = lambda session: any(key_holders.handlers(writer, session))
        self.table = HashTable(COLUMNS)
        stored = b"".join(writer.cursor(writer.tables.share_accounts).iternext(keys=False))
        records = arrays.unpack(stored).reshape(-1, 1 + COLUMNS)
        positions = self.table.include(records[:, 0])
        self.table.rows[positions] = records[:, 1:]
        self._unwritten: set[int] = set()
        # The position of an account that was charged recently. It spares `trim` a search.
        self._recent = 0
        # By key: the number of leased executions, and how many of them are RUNNING.
        self._held = HashTable(2)
        self._counted: set[Resource] = set()
        # The size of `_held` when its unused keys were last dropped.
        self._held_in_use = 0
        # Counting goes on without accounts until this many more executions have ended, which pays for the last recount.
        self._counts_for = 0
        # The leases that are not stored yet: those that `_held` includes, and the others with their worker pools.
        self._granted: list[Granted] = []
        self._uncounted: list[Granted] = []
        self._uncounted_pools: set[int] = set()

    def start(self) -> None:
        """Begins to count what is held, once leases follow fair shares."""
        self._count_all({*map(Resource, arrays.distinct(self.table.rows[1:, LEDGER] & RESOURCE_MASK).tolist())})
        self.count_if_many()

    def count_if_many(self) -> None:
        """Bounds the work of a later `prepare_pool`. Call it while leases and executions' states agree."""
        if Resource.WORKER_POOL not in self._counted and self._has_many_leases():
            self._count_all({Resource.WORKER_POOL})

    def _has_many_leases(self) -> bool:
        return self._writer.entries(self._writer.tables.leases) > FEW_LEASES

    # --- for leases ---

    def prepare(self, resource: Resource) -> None:
        """Call it before reading or opening the resource's accounts, while leases and executions' states agree."""
        self._count_all({resource})
        self._count_granted()

    def prepare_pool(self, pool: int) -> None:
        """Like `prepare`, for the accounts of only one worker pool."""
        self._count_all({Resource.WORKER_POOL})
        if pool - pool % 2 in self._uncounted_pools:
            self._count_granted()

    def _count_all(self, resources: set[Resource]) -> None:
        """Counts all leases for these resources if they are new, and for every resource if a session has moved."""
        missing = resources - self._counted - {Resource.RATE}
        self._counted |= missing
        if self.pools.take_moved():
            self._held, missing = HashTable(2), self._counted
        if not missing:
            return
        self._counts_for = 0
        self._hold_granted(missing, self._granted)
        for leased in self._all_leased():
            self._counts_for += len(leased)
            for one in missing:
                self.hold(self._paths(one, leased), 1, _is_running(leased))

    def _count_granted(self) -> None:
        self._hold_granted(self._counted, self._uncounted)
        self._granted += self._uncounted
        self._uncounted, self._uncounted_pools = [], set()

    def _hold_granted(self, resources: set[Resource], granted: list[Granted]) -> None:
        for resource in resources if granted else ():
            sessions = np.concatenate([arrays.ints(one.sessions)[one.owners] for one in granted])
            self.hold(self._paths_of(resource, sessions, np.concatenate([one.taken["profile"] for one in granted])), 1)

    def held(self, keys: Ints) -> Ints:
        """Returns two columns: the leased executions under each key, and the RUNNING ones."""
        return self._held.get(keys).T

    def hold(self, paths: Ints, leased: Ints | int, running: Ints | int = 0) -> None:
        """Adds to the results of `held`, for each column of `paths`."""
        by_key = ByAccount(paths)
        positions = self._held.include(by_key.keys)
        for column, change in zip(self._held.rows.T, (leased, running), strict=True):
            if np.count_nonzero(change):
                column[positions] += by_key.sums(np.full(paths.shape[1], change, np.int64))

    def open(self, keys: Ints) -> Ints:
        """Returns the positions in `table` of distinct accounts that the caller will change, and give a weight."""
        self._changed(positions := self.table.include(keys))
        return positions

    def restore(self, keys: Ints, before: Ints) -> None:
        """Gives opened accounts their earlier rows back."""
        self.table.rows[positions := self.table.find(keys)] = before
        self._changed(positions)
        self._remove(positions[before[:, WEIGHT] == 0])

    def close_if_quiet(self, ledger: int, now_ms: int) -> None:
        """Removes a ledger whose resource has been found to suffice, unless it was contended just now."""
        (root,) = self.table.get(arrays.ints([ledger]))
        if root[WEIGHT] and abs(now_ms - root[CHARGED_MS]) > QUIET_MS:
            self._remove(np.flatnonzero(self.table.rows[:, LEDGER] == ledger))

    def trim(self, now_ms: int, *, ready: int, leased: int) -> None:
        """Removes surplus accounts after a command, given the numbers of all ready and leased executions."""
        if not ready and (not leased or self._is_quiet(now_ms)):
            self._remove(arrays.id_range(1, len(self.table)))
            self._stop_counting()
        elif len(self.table) > MAX_ACCOUNTS:
            ages_ms = self._ages_ms(now_ms)
            self._remove(1 + np.flatnonzero(ages_ms >= np.sort(ages_ms)[MAX_ACCOUNTS * 3 // 4]))

    def _is_quiet(self, now_ms: int) -> bool:
        """Whether no account has been charged within QUIET_MS."""
        charged_ms = self.table.rows[1:, CHARGED_MS]
        if self._recent >= len(charged_ms) or abs(now_ms - charged_ms[self._recent]) > QUIET_MS:
            self._recent = int(self._ages_ms(now_ms).argmin())
        return abs(now_ms - charged_ms.item(self._recent)) > QUIET_MS

    def _ages_ms(self, now_ms: int) -> Ints:
        # After a clock rewind, old charges lie in the future.
        return np.abs(now_ms - self.table.rows[1:, CHARGED_MS])

    # --- for the start and the end of executions ---

    def note_granted(self, granted: Granted) -> None:
        """Counts new leases. Call `note_stored` once they are stored, and before any execution starts or ends."""
        self._uncounted.append(granted)
        self._uncounted_pools |= self.pools.of_sessions(granted.sessions)

    def note_stored(self) -> None:
        self._count_granted()
        self._granted = []

    def count_running(self, started: ExecutionBatch) -> None:
        for resource in self._counted:
            self.hold(self._paths(resource, started), 0, 1)

    def keep_running(self, leased: ExecutionBatch) -> None:
        """Takes the place of `settle` for handlers that outlast their leases. They count as RUNNING."""
        if self._counted and (unreported := leased.where(_is_running(leased) == 0)):
            self.count_running(unreported)

    def settle_stopped(self, handlers: Iterable[key_holders.StoppingHandler], now_ms: int) -> None:
        """Like `settle`, for stopping handlers that are about to be deleted."""
        if self._counted and (stopped := _as_running(handlers)):
            self.settle(stopped, None, now_ms)

    def settle(self, ended: ExecutionBatch, run_ms: Ints | None, now_ms: int, least_ms: Ints | int = 1) -> None:
        """Corrects the charges of executions that are about to leave their lease blocks.

        `run_ms` has the run times that their workers reported. Without a report, only RUNNING executions have used any
        time. Unless its worker prefetches, an execution has also held its slot for the round trips around its run.
        Each execution that has run counts for at least `least_ms`.
        """
        if not self._counted:
            return
        self._count_all(set())
        for resource in self._counted:
            if not self.table:
                self.hold(self._paths(resource, ended), -1, -_is_running(ended))
                continue
            used_ms, is_running = now_ms - ended["leased_ms"], _is_running(ended)
            if run_ms is not None and resource == Resource.WORKER_POOL:
                used_ms = np.minimum(used_ms, run_ms + _MOST_OVERHEAD_MS)
                used_ms = np.where(self.pools.prefetches(ended["session"]), run_ms, used_ms)
            has_run = is_running if run_ms is None else np.ones(len(ended), np.int64)
            used = np.minimum(np.maximum(used_ms, least_ms), LONGEST_MS) * has_run * PER_MS
            self._settle(ByAccount(self._paths(resource, ended)), is_running, has_run, used)
        self._counts_for -= len(ended)
        if self._counts_for <= 0 and not self.table:
            self._stop_counting()
        if len(self._held) > _SPARSE * self._held_in_use + len(self.table):
            self._held.remove(1 + np.flatnonzero(self._held.rows[1:, 0] == 0))
            self._held_in_use = len(self._held)

    def _stop_counting(self) -> None:
        if not self._has_many_leases():
            self._counted, self._held, self._held_in_use = set(), HashTable(2), 0

    def _settle(self, by_key: ByAccount, is_running: Ints, has_run: Ints, used: Ints) -> None:
        counts, samples, total = by_key.sums(arrays.filled(len(used), 1)), by_key.sums(has_run), by_key.sums(used)
        positions = self._held.find(by_key.keys)
        leased, running = self._held.rows.T
        leased[positions] = held = leased[positions] - counts
        if np.count_nonzero(is_running):
            running[positions] -= by_key.sums(is_running)
        positions = self.table.find(by_key.keys)
        found = self.table.rows.take(positions, axis=0)
        cost, known = found[:, COST], found[:, SAMPLES]
        new_cost = np.where(samples, (cost * known + total) // np.maximum(known + samples, 1), cost)
        # Each execution that a lane holds has been charged the lane's COST, there and in all accounts above.
        (lanes, examples), corrections = by_key.lanes(), np.zeros(len(used), np.int64)
        corrections[examples] = ((total + held * new_cost - (held + counts) * cost) * (positions != 0))[lanes]
        found[:, USED] += by_key.sums(corrections) // np.maximum(found[:, WEIGHT], 1)
        found[:, PEAK] = np.maximum(found[:, PEAK] - total // (8 * (held + counts)), by_key.maxima(used))
        found[:, COST], found[:, SAMPLES] = new_cost, np.minimum(known + samples, _MOST_SAMPLES)
        self.table.rows[positions] = found
        self.table.rows[0] = 0
        self._changed(positions[positions != 0])

    def _paths(self, resource: Resource, leased: ExecutionBatch) -> Ints:
        return self._paths_of(resource, leased["session"], leased["profile"])

    def _paths_of(self, resource: Resource, sessions: Ints, profiles: Ints) -> Ints:
        columns = self._catalog.columns(profiles)
        is_pool = resource == Resource.WORKER_POOL
        ids = self.pools.of_executions(sessions, columns) if is_pool else columns[resource.name.lower()]
        lanes = ledgers.lane_ids(columns["handler"], columns["namespace"], columns["fifo"])
        ranks = LOWEST_RANK - columns["priority"]
        return ledgers.paths(ledgers.ledgers_of(resource, ids), columns["queue"], ranks, columns["tenant"], lanes)

    def _all_leased(self) -> Iterator[ExecutionBatch]:
        blocks = self._writer.cursor(self._writer.tables.leases).iternext(keys=False)
        ids = np.sort(arrays.unpack(b"".join([rows.LeaseRow.unpack(block).executions for block in blocks])))
        yield from (self.read(ids[start : start + MAX_ACCOUNTS]) for start in range(0, len(ids), MAX_ACCOUNTS))
        if stopping := _as_running(key_holders.handlers(self._writer)):
            yield stopping

    # --- storing ---

    def _remove(self, positions: Ints) -> None:
        if len(positions):
            # All later accounts move up.
            self._changed(np.arange(positions.min(), len(self.table) + 1))
            self.table.remove(positions)

    def _changed(self, positions: Ints) -> None:
        self._unwritten.update(arrays.distinct((positions - 1) // PER_ROW).tolist())
        self._writer.defer(self._write)

    def _write(self) -> None:
        numbers, self._unwritten = arrays.ints(sorted(self._unwritten)), set()
        positions = (numbers[:, np.newaxis] * PER_ROW + arrays.id_range(1, PER_ROW)).ravel()
        positions = positions[positions <= len(self.table)]
        records = np.empty((len(positions), 1 + COLUMNS), arrays.STORED_INT)
        records[:, 0], records[:, 1:] = self.table.keys[positions], self.table.rows.take(positions, axis=0)
        values = [records[start : start + PER_ROW].tobytes() for start in range(0, len(records), PER_ROW)]
        writer, table, row_keys = self._writer, self._writer.tables.share_accounts, arrays.as_keys(numbers)
        with writer.uncounted():
            writer.put_many_noted(table, row_keys[: len(values)], values)
            writer.delete_many(table, [key for key, _ in writer.get_many(table, row_keys[len(values) :])])


def _as_running(handlers: Iterable[key_holders.StoppingHandler]) -> ExecutionBatch:
    """Returns records with the fields that accounts read.

    Rows that earlier releases wrote may have no profile, and are left out.
    """
    counted = [one for one in handlers if one.profile]
    records = np.zeros(len(counted), RECORD)
    records["status"] = int(ExecutionState.RUNNING)
    for field in ("session", "profile", "leased_ms"):
        records[field] = [getattr(one, field) for one in counted]
    return ExecutionBatch(arrays.id_range(0, len(counted)), records, {})


def _is_running(leased: ExecutionBatch) -> Ints:
    return arrays.ints(leased["status"] == int(ExecutionState.RUNNING))
