/** Lets large requests take turns. On a slow network, they would otherwise all time out together. */

import { status } from "@grpc/grpc-js";
import { RaftschedError } from "./errors.js";

export const LARGE_REQUEST_BYTES = 1 << 20;
/** Each attempt at a large request gets extra time, at this rate. */
export const SLOWEST_BYTES_PER_MS = 200;
const AT_ONCE = 2;

export class LargeCalls {
  #running = 0;
  /** Oldest first. Each function passes a turn to its call. */
  readonly #waiting = new Set<() => void>();

  async run<T>(call: () => Promise<T>, timeoutMs: number, signal?: AbortSignal): Promise<T> {
    signal?.throwIfAborted();
    if (this.#running < AT_ONCE) this.#running++;
    else if (!(await this.#awaitTurn(timeoutMs, signal))) {
      signal?.throwIfAborted();
      throw new RaftschedError(
        status.RESOURCE_EXHAUSTED,
        "OVERLOADED",
        "earlier large requests have taken all the time",
      );
    }
    try {
      return await call();
    } finally {
      const [next] = this.#waiting;
      if (next) next();
      else this.#running--;
    }
  }

  #awaitTurn(timeoutMs: number, signal?: AbortSignal): Promise<boolean> {
    return new Promise((resolve) => {
      const ending = (hasTurn: boolean) => () => {
        this.#waiting.delete(admit);
        clearTimeout(timer);
        signal?.removeEventListener("abort", giveUp);
        resolve(hasTurn);
      };
      const [admit, giveUp] = [ending(true), ending(false)];
      const timer = setTimeout(giveUp, Math.min(timeoutMs, 2 ** 31 - 1));
      signal?.addEventListener("abort", giveUp);
      this.#waiting.add(admit);
    });
  }
}
