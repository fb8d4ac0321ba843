/** Compares one run with the journal of the earlier runs, by rules J6 to J8 of docs/journal-protocol.md. */

import { timestampMs } from "@bufbuild/protobuf/wkt";
import { type JournalEntry, JournalOutcome, JournalEntryType as Type } from "../gen/raftsched/v1/child_pb.js";

const RECENT_PATCH_MS = 3_600_000;
/** The reserved signal of a sleep. That of a step's pause continues with a slash and the step's name. */
export const SLEEP_SIGNAL = "raftsched.sleep";

/** The fields that identify a call in every run. */
export type Call = Pick<JournalEntry, "type"> &
  Partial<Pick<JournalEntry, "name" | "repeat" | "throughSpawn" | "failFast" | "signals">> & {
    sleep?: { name: string };
  };

export class Journal {
  /** The entries at the start of the run, by position. Those that the run adds are not kept. */
  readonly #entries: readonly JournalEntry[];
  readonly #byIdentity: Map<string, JournalEntry>;
  /** The positions that the run has reached, and the highest of them. */
  readonly #reached = new Set<number>();
  #furthest = -1;
  /** Every required entry before this position is reached. It only rises, so a run looks at each entry once. */
  #checked = 0;
  /** The entries that a run with the same path will reach. */
  readonly #path: readonly JournalEntry[];
  /** The position of the first step that is unsettled, and whose function may therefore run again. */
  readonly #firstOpen: number;
  /** Once `unknownPatch` has found none, it never will. */
  #knowsPatches = false;

  constructor(entries: readonly JournalEntry[]) {
    this.#entries = entries;
    this.#path = entries.filter((entry) => !mayBeSkipped(entry));
    this.#firstOpen = entries.find((entry) => entry.type === Type.STEP && !isSettled(entry))?.position ?? Infinity;
    this.#byIdentity = new Map(entries.map((entry) => [identityOf(entry), entry]));
  }

  find(call: Call): JournalEntry | undefined {
    return this.#byIdentity.get(identityOf(call));
  }

  /** Notes that the run makes this call, and returns its entry if it has one. */
  reach(call: Call): JournalEntry | undefined {
    const entry = this.find(call);
    if (entry) this.onRecorded(entry);
    return entry;
  }

  /** Notes that the cluster has recorded a call in this entry, or else in a new one. */
  onRecorded(entry?: JournalEntry): void {
    const position = entry?.position ?? this.#entries.length;
    this.#reached.add(position);
    this.#furthest = Math.max(this.#furthest, position);
  }

  /** Whether the entry is a nested, handled failure, and all steps that may have called it are settled. */
  isInSettledCall({ nested, handled, position }: JournalEntry): boolean {
    return nested && handled && position < this.#firstOpen;
  }

  /** Whether earlier runs have come further than this one. A step in progress may reach any entry. */
  hasEntriesAhead(concurrent: boolean): boolean {
    return this.#furthest < ((concurrent ? this.#entries : this.#path).at(-1)?.position ?? -1);
  }

  /** Returns a recent, unreached patch, unless the run has shown that it takes the patch's branch anyway. */
  unknownPatch(nowMs: number): JournalEntry | undefined {
    let [hasCalls, hasMissed] = [false, false];
    for (const entry of this.#knowsPatches ? [] : this.#path.toReversed()) {
      const isMissed = !this.#reached.has(entry.position);
      if (entry.type !== Type.PATCH) [hasCalls, hasMissed] = [true, hasMissed || isMissed];
      else if (isMissed && isRecent(entry, nowMs) && (hasMissed || !hasCalls)) return entry;
    }
    this.#knowsPatches = true;
    return undefined;
  }

  /** Returns the first entry that the run would skip by sending the call of this entry, or else a new call. */
  skippedBefore(entry?: JournalEntry): JournalEntry | undefined {
    for (const end = entry?.position ?? this.#entries.length; this.#checked < end; this.#checked++) {
      const earlier = this.#entries[this.#checked] as JournalEntry;
      if (this.#isRequired(earlier) && !this.#reached.has(earlier.position)) return earlier;
    }
    return undefined;
  }

  /** Returns an entry that the run would skip by returning. */
  skippedByReturn(): JournalEntry | undefined {
    const effects = this.#path.filter(({ type, outcome }) => type !== Type.PATCH && outcome === JournalOutcome.DONE);
    const required = this.skippedBefore() ?? effects.find(({ position }) => !this.#reached.has(position));
    if (required || this.#furthest >= this.#entries.length) return required;
    const calls = this.#entries.filter(({ type }) => type !== Type.PATCH);
    const last = calls.at(-1);
    const ending = calls.slice(last?.concurrent ? calls.findLastIndex(({ concurrent }) => !concurrent) + 1 : -1);
    return ending.some(({ position }) => this.#reached.has(position)) ? undefined : last;
  }

  /** Whether the run has passed over a recent patch, on its way to the entry that it has skipped or beyond. */
  hasMissedRecentPatch(skipped: JournalEntry, nowMs: number): boolean {
    return this.#entries
      .slice(0, Math.max(skipped.position, this.#furthest))
      .filter(({ type, position }) => type === Type.PATCH && !this.#reached.has(position))
      .some((patch) => isRecent(patch, nowMs));
  }

  #isRequired(entry: JournalEntry): boolean {
    const before = entry.position - 1;
    // Older code must not take the old branch once a step of the new one has begun.
    const followsMissedPatch = this.#entries[before]?.type === Type.PATCH && !this.#reached.has(before);
    const isOptionalStep = entry.type === Type.STEP && !isSettled(entry) && !followsMissedPatch;
    return entry.type !== Type.PATCH && !entry.concurrent && !isOptionalStep;
  }
}

function isRecent({ startTime }: JournalEntry, nowMs: number): boolean {
  return !!startTime && nowMs - timestampMs(startTime) < RECENT_PATCH_MS;
}

/** Whether the call may have come from inside another, which later runs answer from the journal. */
function mayBeSkipped({ type, nested, concurrent }: JournalEntry): boolean {
  return nested || (type === Type.PATCH && concurrent);
}

/** Whether the entry's outcome is final, so that it answers its call. */
export function isSettled({ outcome, handled }: JournalEntry): boolean {
  return handled || outcome === JournalOutcome.DONE || outcome === JournalOutcome.RESULT_LOST;
}

export function isSleep(signal: string): boolean {
  return signal === SLEEP_SIGNAL || signal.startsWith(`${SLEEP_SIGNAL}/`);
}

export function identityOf({ type, name = "", repeat = 0, throughSpawn = 0, failFast, signals = [] }: Call): string {
  return `${type} ${repeat} ${type === Type.WAIT ? JSON.stringify([throughSpawn, !!failFast, signals]) : name}`;
}

export function describe({ type, name = "", signals = [], sleep }: Call): string {
  if (type === Type.CANCEL) return `the cancel of the spawn "${name}"`;
  if (type !== Type.WAIT) return `the ${Type[type]?.toLowerCase()} "${name}"`;
  const [signal = ""] = signals;
  if (signal === SLEEP_SIGNAL) return sleep?.name ? `the sleep "${sleep.name}"` : "the sleep";
  if (isSleep(signal)) return `the pause of the step "${signal.slice(SLEEP_SIGNAL.length + 1)}"`;
  return signals.length ? `the wait for the signal "${signals.join('" or "')}"` : "the wait for children";
}
