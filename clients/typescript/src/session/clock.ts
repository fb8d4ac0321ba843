/**
 * The monotonic clock for session deadlines. It keeps counting while the machine is suspended, because the session's
 * TTL in the cluster also keeps running.
 */

import { uptime } from "node:os";

/** Shorter suspensions are ignored, because some systems report their uptime only in whole seconds. */
const MIN_SUSPENSION_MS = 1_500;

const uncountedMs = () => uptime() * 1_000 - performance.now();
const startMs = uncountedMs();
let suspendedMs = 0;
/** When the uptime was last read, by the wall clock. */
let checkedMs = 0;

export function nowMs(): number {
  return performance.now() + suspendedMs;
}

/**
 * Adds the length of any new suspension to the clock. The session calls this on every tick, because reading the
 * system's uptime is too slow for every call of nowMs.
 */
export function noticeSuspension(): void {
  // A suspension moves the wall clock too, so it is never noticed late.
  if (Math.abs(Date.now() - checkedMs) < MIN_SUSPENSION_MS) return;
  checkedMs = Date.now();
  const totalMs = uncountedMs() - startMs;
  if (totalMs - suspendedMs > MIN_SUSPENSION_MS) suspendedMs = totalMs;
}
