/** The clock of sessions. It counts the time in which the machine was suspended, as the cluster does. */

import { uptime } from "node:os";

/** The system's uptime has a resolution of one second on some systems. */
const LEAST_SUSPENSION_MS = 1_500;

const uncountedMs = () => uptime() * 1_000 - performance.now();
const startMs = uncountedMs();
let suspendedMs = 0;

export function nowMs(): number {
  return performance.now() + suspendedMs;
}

/** Adds a suspension to the clock. Reading the uptime is too slow for every call of nowMs. */
export function noticeSuspension(): void {
  const totalMs = uncountedMs() - startMs;
  if (totalMs - suspendedMs > LEAST_SUSPENSION_MS) suspendedMs = totalMs;
}
