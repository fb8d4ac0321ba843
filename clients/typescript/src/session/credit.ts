/** Flow control: decides how many executions the worker asks for, and on which streams. */

import { TICK_MS } from "./shared.js";
import type { Stream } from "./stream.js";

/** A handler that ends within this time is *quick*: fetching its execution takes longer than running it. */
const QUICK_MS = 10;
const WINDOW_MS = 500;
const MAX_PREFETCH = 8_000;
/** From this prefetch on, credit is granted in a few large parts, because each grant costs the cluster a command. */
const BULK_PREFETCH = 256;

/**
 * The worker asks for one execution for each free slot, so that none waits here while another worker is idle. It also
 * prefetches one for each quick handler that has ended within the window.
 */
export class Credit {
  /** The number of quick handlers in each earlier tick of the window, and in the current tick. */
  readonly #earlier: number[] = Array(WINDOW_MS / TICK_MS).fill(0);
  #current = 0;

  get isBulk(): boolean {
    return this.#prefetch >= BULK_PREFETCH;
  }

  get #prefetch(): number {
    const recent = this.#earlier.reduce((sum, count) => sum + count, this.#current);
    return Math.min(recent, MAX_PREFETCH);
  }

  onHandlerEnd(durationMs: number): void {
    if (durationMs <= QUICK_MS) this.#current++;
  }

  tick(): void {
    this.#earlier.shift();
    this.#earlier.push(this.#current);
    this.#current = 0;
  }

  stopPrefetching(): void {
    this.#earlier.fill(0);
    this.#current = 0;
  }

  /** Grants or withdraws credit. `freeSlots` is negative while executions wait for a slot. */
  send(streams: readonly Stream[], freeSlots: number): void {
    const prefetch = this.#prefetch;
    let free = streams.reduce((left, stream) => left - stream.credit, freeSlots + prefetch);
    if (free < 0 && !prefetch) {
      for (const stream of streams) stream.granted = stream.received;
      free = freeSlots;
    }
    const part = this.isBulk ? Math.floor(prefetch / Math.max(streams.length, 3)) : 1;
    for (; free >= part && streams.length; free -= part) {
      streams.reduce((least, stream) => (stream.credit < least.credit ? stream : least)).granted += part;
    }
    for (const stream of streams) {
      if (stream.granted === stream.announced) continue;
      const withdraw = stream.granted < stream.announced;
      stream.send({ case: "credit", value: { total: BigInt(stream.granted), withdraw } });
      stream.announced = stream.granted;
    }
  }
}
