/** A sleep is a wait for a reserved signal that never comes, so its timeout ends it (rule J13). */

import { invalid } from "../errors.js";
import { Suspended } from "../failures.js";
import { ChildService, JournalEntryType, WaitOutcome } from "../gen/raftsched/v1/child_pb.js";
import { duration } from "../job-options.js";
import type { Run } from "./run.js";

export const YEAR_MS = 365.25 * 86_400_000;

/** Returns the timeout for a sleep. It is zero for a time that has passed, so that every run makes the same calls. */
export function timeoutMsOf(end: { durationMs: number } | { time: Date }): number {
  const field = "time" in end ? "time" : "durationMs";
  const ms = "time" in end ? end.time instanceof Date && end.time.getTime() - Date.now() : end.durationMs;
  if (typeof ms !== "number" || Number.isNaN(ms)) {
    throw invalid(field, "time" in end ? "is not a valid Date" : "must be a number of milliseconds");
  }
  if (ms > YEAR_MS) throw invalid(field, "a sleep can last at most a year; sleep several times");
  return Math.max(Math.ceil(ms), 0);
}

/** Resolves if the sleep is over. Otherwise it ends the run with Suspended. */
export async function sleep(run: Run, signal: string, repeat: number, timeoutMs: number): Promise<void> {
  if ((await run.reach({ type: JournalEntryType.WAIT, signals: [signal], repeat })).settled) return;
  const timeout = duration("durationMs", timeoutMs);
  const request = { ...run.lease, signal, repeat, timeout, strict: true };
  const { outcome, entry } = await run.call(ChildService.method.checkWait, request);
  if (outcome === WaitOutcome.SUSPEND) throw run.end(new Suspended());
  run.journal.onRecorded(entry);
}
