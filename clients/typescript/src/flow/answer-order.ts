/** Hands the outcomes of concurrent steps to the handler in the same order in every run (rule J18). */

import { setImmediate as nextTurn } from "node:timers/promises";
import { timestampMs } from "@bufbuild/protobuf/wkt";
import { pause } from "../channels.js";
import { type JournalEntry, JournalEntryType } from "../gen/raftsched/v1/child_pb.js";
import { isSettled } from "./journal.js";
import { verdictOf } from "./step-errors.js";

/** How long an outcome waits for the call of an earlier one, which this run may never make. */
const PATIENCE_MS = 2_000;

export class AnswerOrder {
  /** The place of each remembered outcome, from 0. All new outcomes share the place after the last. */
  readonly #places: Map<JournalEntry, number>;
  /** The outcomes before this place have been handed over, or given up on. */
  #due = 0;
  #highestEndOrder: number;
  /** Sorted by `place`. `#release` runs exactly while this is not empty. */
  readonly #waiting: { place: number; resolve(): void }[] = [];
  /** Ends the wait of `#release` for an earlier outcome. */
  #arrival?: AbortController;
  /** Settles when the newest outcome of this run has been handed over. */
  #newest?: Promise<unknown>;

  constructor(entries: readonly JournalEntry[]) {
    const outcomes = entries.filter(isRememberedOutcome).sort(byEnd);
    this.#places = new Map(outcomes.map((entry, place) => [entry, place]));
    this.#highestEndOrder = entries.reduce((highest, { endOrder }) => Math.max(highest, endOrder), 0);
  }

  /** Resolves when it is the turn of this settled entry. */
  async remembered(entry: JournalEntry): Promise<void> {
    const place = this.#places.get(entry);
    if (place !== undefined) await this.#turn(place);
  }

  /** Stores a new outcome, with its number if it is concurrent, and resolves when it is that outcome's turn. */
  async stored(concurrent: boolean, store: (endOrder: number) => Promise<void>): Promise<void> {
    const storing = store(concurrent ? ++this.#highestEndOrder : 0);
    this.#newest = concurrent
      ? Promise.allSettled([this.#newest, storing]).then(() => this.#turn(this.#places.size))
      : storing;
    await this.#newest;
    await storing;
  }

  /** Resolves when the handler has reacted to the remembered outcomes that it has asked for. */
  async caughtUp(): Promise<void> {
    if (this.#waiting.length || this.#due < this.#places.size) await this.#turn(Infinity);
  }

  #turn(place: number): Promise<void> {
    return new Promise((resolve) => {
      this.#waiting.splice(this.#waiting.findLastIndex((other) => other.place <= place) + 1, 0, { place, resolve });
      this.#arrival?.abort();
      if (this.#waiting.length === 1) void this.#release();
    });
  }

  /** Gives one answer per turn of the event loop, so that the handler makes the calls that follow from each. */
  async #release(): Promise<void> {
    for (let isLast = false; !isLast; ) {
      await nextTurn();
      const { place, resolve } = this.#waiting[0] as { place: number; resolve(): void };
      if (place !== Infinity) {
        if (place > this.#due && (await this.#hasArrival())) continue;
        this.#due = Math.max(this.#due, place + 1);
      }
      this.#waiting.shift();
      isLast = !this.#waiting.length;
      resolve();
    }
  }

  async #hasArrival(): Promise<boolean> {
    this.#arrival = new AbortController();
    await pause(PATIENCE_MS, this.#arrival.signal);
    return this.#arrival.signal.aborted;
  }
}

function isRememberedOutcome(entry: JournalEntry): boolean {
  const { type, concurrent, nested, error } = entry;
  const isOwnStep = type === JournalEntryType.STEP && concurrent && !nested;
  return isOwnStep && isSettled(entry) && verdictOf(error).pauseMs === undefined;
}

function byEnd(one: JournalEntry, other: JournalEntry): number {
  const endMs = ({ endTime }: JournalEntry) => (endTime ? timestampMs(endTime) : 0);
  return one.endOrder && other.endOrder ? one.endOrder - other.endOrder : endMs(one) - endMs(other);
}
