/** Estimates how many executions the worker should ask for beyond its slots (rules W7 and W36). */

import { nowMs } from "./clock.js";

/** The averages cover at most this many handlers, whose weight halves in each half-life. */
const MAX_SAMPLES = 1_024;
const HALF_LIFE_MS = 2_000;
/**
 * A busy node may leave a worker idle for many exchange intervals. If that ended the prefetch, the smaller leases would
 * make the node busier still. So an idle worker's half-life is at least this many intervals.
 */
const IDLE_INTERVALS = 8;
/** Only the recent handlers beyond this number let the prefetch grow faster than their count. */
const MIN_SAMPLES = 4;
/** The prefetch covers at least this much time, because a lease costs much more than a short handler. */
const MIN_COVER_MS = 100;
const MAX_PREFETCH = 8_000;
const MAX_PREFETCH_BYTES = 32 << 20;
/** A full worker is stalled if no handler has begun for this many mean handler times, and for `MIN_STALL_MS`. */
const STALL_FACTOR = 4;
export const MIN_STALL_MS = 100;
/**
 * A lease may wait for this share of its run timeout, within the two bounds. The lower bound gives it the time to reach
 * a free slot, however short its run timeout is.
 */
const RUN_TIMEOUT_SHARE = 0.1;
export const MIN_WAIT_MS = 50;
export const MAX_WAIT_MS = 1_000;

/** How long a lease may wait for a slot. A run timeout of 0 means none. */
export function allowedWaitMs(runTimeoutMs: number): number {
  return Math.min(Math.max((runTimeoutMs || Infinity) * RUN_TIMEOUT_SHARE, MIN_WAIT_MS), MAX_WAIT_MS);
}

/** Moving averages over the handlers that have ended lately. */
export class Prefetch {
  /** The weight of the averages, in handlers, as of `#agedMs`. */
  #samples = 0;
  #agedMs = nowMs();
  /** The means of the handlers' time, of its square, and of the executions' size. */
  #meanMs = 0;
  #meanSquare = 0;
  #meanBytes = 0;
  /** The mean time between two starts in one batch. It reveals handlers that compute, and so run one at a time. */
  #gapMs = 0;
  /** The shortest wait that a recent batch has allowed, and when that batch arrived. */
  #waitMs = MAX_WAIT_MS;
  #waitSeenMs = 0;

  get stallMs(): number {
    return Math.min(Math.max(STALL_FACTOR * this.#meanMs, MIN_STALL_MS), MAX_WAIT_MS);
  }

  onBatch(waitMs: number): void {
    if (waitMs > this.#waitMs && nowMs() - this.#waitSeenMs < HALF_LIFE_MS) return;
    this.#waitMs = waitMs;
    this.#waitSeenMs = nowMs();
  }

  /** Whether a handler took longer than the recent ones. Other failures must not count, or they raise the prefetch. */
  isSlow(durationMs: number): boolean {
    return this.#samples >= 1 && durationMs > this.#meanMs;
  }

  onHandlerEnd(durationMs: number, gapMs: number, bytes: number): void {
    this.#samples = Math.min(this.#samples + 1, MAX_SAMPLES);
    this.#meanMs += (durationMs - this.#meanMs) / this.#samples;
    this.#meanSquare += (durationMs ** 2 - this.#meanSquare) / this.#samples;
    this.#meanBytes += (bytes - this.#meanBytes) / this.#samples;
    this.#gapMs += (gapMs - this.#gapMs) / this.#samples;
  }

  /** Discards the evidence for a prefetch. The mean handler time stays until the next handler ends. */
  stop(): void {
    this.#samples = 0;
  }

  /**
   * Returns as `wanted` the number of executions that the slots finish in `coverMs`, provided that all of them are
   * likely to begin in time. The estimate fluctuates, so credit for up to `tolerated` is not withdrawn.
   * `idleIntervalMs` is the home's exchange interval, or 0 if a handler is running.
   */
  estimate(slots: number, coverMs: number, idleIntervalMs = 0): { wanted: number; tolerated: number } {
    const now = nowMs();
    this.#samples *= 2 ** ((this.#agedMs - now) / Math.max(HALF_LIFE_MS, IDLE_INTERVALS * idleIntervalMs));
    this.#agedMs = now;
    const meanMs = Math.max(this.#meanMs, 0.001);
    const parallel = this.#gapMs > 0 ? Math.min(slots, meanMs / this.#gapMs) : slots;
    const expected = (parallel * this.#waitMs) / meanMs;
    const variation = Math.min(Math.max(this.#meanSquare / meanMs ** 2 - 1, 0), 1);
    const limit = Math.min(
      // The executions for slots that cannot run in parallel have to wait too.
      0.75 * expected - (slots - parallel),
      // Handlers of equal length may all end together, so only whole handler times count.
      slots * Math.floor((0.9 * this.#waitMs) / meanMs),
      // Handlers of varying length need a margin of three standard deviations: n + 3√(n × variation) = expected.
      expected + 4.5 * variation - 3 * Math.sqrt(variation * (expected + 2.25 * variation)),
      MAX_PREFETCH_BYTES / Math.max(this.#meanBytes, 1),
      MAX_PREFETCH,
    );
    const allowedBy = (samples: number) => Math.max(0, Math.floor(Math.min(limit, rampUp(samples))));
    const wanted = Math.min(Math.ceil((slots * Math.max(coverMs, MIN_COVER_MS)) / meanMs), allowedBy(this.#samples));
    return { wanted, tolerated: Math.max(2 * wanted, allowedBy(2 * this.#samples)) };
  }
}

/** Bounds the prefetch by the evidence for it: 8 handlers allow 7 executions, and 100 allow about 2,300. */
function rampUp(samples: number): number {
  return Math.max(samples - 1, Math.max(samples - MIN_SAMPLES, 0) ** 2 / 4);
}
