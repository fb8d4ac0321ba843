/** Detects a blocked event loop in the handler thread, and *stuck* handlers, which keep running after a stop. */

import { writeSync } from "node:fs";
import { status } from "@grpc/grpc-js";
import { RaftschedError } from "../errors.js";
import { mask } from "../masking.js";
import { nowMs } from "./clock.js";
import type { Lease } from "./held.js";
import { type Liveness, type Settings, TICK_MS } from "./shared.js";

const BLOCKED_AFTER_MS = 500;
/** The worker ends when stuck handlers have filled it for this many times `stuckAfterMs`. */
const EXIT_FACTOR = 10;

export class Watchdog {
  /** How long the loop has been blocked. It is counted in ticks, so a pause of the whole process does not count. */
  #blockedMs = 0;
  /** The value of `#blockedMs` at the last warning, or 0. */
  #warnedMs = 0;
  /** The number of stuck handlers at the last tick. They are logged when it grows. */
  #stuck = 0;

  constructor(
    private readonly settings: Settings,
    private readonly liveness: Liveness,
    private readonly log: (text: string) => void,
  ) {}

  get loopIsBlocked(): boolean {
    return this.#blockedMs >= BLOCKED_AFTER_MS;
  }

  /** Whether the loop has been blocked for so long that it is not expected to run again. */
  get loopIsStuck(): boolean {
    return this.loopIsBlocked && this.#blockedMs >= this.settings.stuckAfterMs;
  }

  /** Returns an error if the worker should end. */
  tick(running: readonly Lease[]): RaftschedError | undefined {
    const { stuckAfterMs, concurrency } = this.settings;
    if (this.liveness.swapLoopHasRun(false)) this.#blockedMs = this.#warnedMs = 0;
    else this.#blockedMs += TICK_MS;
    if (this.loopIsStuck && this.#blockedMs >= 2 * this.#warnedMs) {
      this.#warnedMs = this.#blockedMs;
      const blocked = `the event loop has been blocked for ${this.#blockedMs / 1_000} s`;
      this.warn(`${blocked}, so the worker takes no work; running handlers: ${namesOf(running) || "none"}`);
    }
    const now = nowMs();
    const stuck = running.filter(({ stoppedMs }) => stoppedMs && now - stoppedMs >= stuckAfterMs);
    if (stuck.length > this.#stuck) {
      const slots = `${stuck.length} of ${concurrency} handler slots`;
      this.warn(`${slots} are held by stuck handlers that ignore being stopped: ${namesOf(stuck)}`);
    }
    this.#stuck = stuck.length;
    const exitAfterMs = EXIT_FACTOR * stuckAfterMs;
    const overdue = stuck.filter(({ stoppedMs }) => now - stoppedMs >= exitAfterMs);
    // While the loop is blocked, the other slots are useless.
    const usableSlots = this.loopIsStuck && this.#blockedMs >= exitAfterMs ? 1 : concurrency;
    if (overdue.length < usableSlots) return undefined;
    const message = `stuck handlers keep the worker from running anything, so it must be restarted: ${namesOf(stuck)}`;
    return new RaftschedError(status.ABORTED, "HANDLERS_STUCK", message);
  }

  /** Logs a warning. The logger and this thread's console both need the loop, so a blocked loop is bypassed. */
  warn(text: string): void {
    try {
      if (this.loopIsBlocked) writeSync(2, `raftsched: ${mask(text)}\n`);
      else this.log(text);
    } catch {
      // stderr is closed or full.
      this.log(text);
    }
  }
}

function namesOf(leases: readonly Lease[]): string {
  return [...new Set(leases.map(({ batch, index }) => batch.received.kind(index).handler))].sort().join(", ");
}
