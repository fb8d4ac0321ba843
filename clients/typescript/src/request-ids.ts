// Generates request ids of the form "auto.OWN.RELEASED". Each releases the id of an earlier call that can no longer be
// retried, so that the cluster can forget it. docs/worker-protocol.md has the rule.

import { randomUUID } from "node:crypto";

const NO_TAG = "0".repeat(32);
/** The bound on the releases that wait for a call. An id whose release is lost only keeps its full time. */
const MOST_FINISHED = 100_000;

export class RequestIds {
  readonly #finished: string[] = [];
  /** Counts the attempts with an unknown outcome. A frozen node could still apply them, much later. */
  doubts = 0;

  /** Runs a call that generates its ids with `next`. They are released only if it succeeds beyond doubt. */
  async during<T>(call: (next: () => string) => Promise<T>): Promise<T> {
    const tags: { own: string; released: string }[] = [];
    const { doubts } = this;
    let isFinal = false;
    try {
      const result = await call(() => {
        // The time only keeps the cluster's rows of recent ids adjacent.
        const time = ((Date.now() / 1000) >>> 0).toString(16).padStart(8, "0");
        const own = time + randomUUID().replaceAll("-", "").slice(8);
        const released = this.#finished.pop() ?? NO_TAG;
        tags.push({ own, released });
        return `auto.${own}.${released}`;
      });
      isFinal = doubts === this.doubts;
      return result;
    } finally {
      for (const { own, released } of tags) {
        const tag = isFinal ? own : released;
        if (tag !== NO_TAG && this.#finished.length < MOST_FINISHED) this.#finished.push(tag);
      }
    }
  }
}
