/** Repeats the order in which concurrent steps have ended, so that `Promise.race` has the same winner in later runs. */

import { setImmediate as nextTurn } from "node:timers/promises";
import { timestampMs } from "@bufbuild/protobuf/wkt";
import type { JournalEntry } from "../gen/raftsched/v1/child_pb.js";

export class AnswerOrder {
  /** Sorted by `endMs`. `#release` runs exactly while this is not empty. */
  readonly #waiting: { endMs: number; resolve(): void }[] = [];

  /** Resolves when it is the turn of this settled entry. A call without one comes after all that have one. */
  async turn(entry?: JournalEntry): Promise<void> {
    if (!entry?.concurrent && !this.#waiting.length) return;
    const endMs = entry?.endTime ? timestampMs(entry.endTime) : Infinity;
    await new Promise<void>((resolve) => {
      this.#waiting.splice(this.#waiting.findLastIndex((other) => other.endMs <= endMs) + 1, 0, { endMs, resolve });
      if (this.#waiting.length === 1) void this.#release();
    });
  }

  /** Gives one answer per turn of the event loop, so that the handler makes the calls that follow from each. */
  async #release(): Promise<void> {
    while (this.#waiting.length) {
      await nextTurn();
      this.#waiting.shift()?.resolve();
    }
  }
}
