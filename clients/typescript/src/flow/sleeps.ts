/** A sleep is a wait for a reserved signal that never comes, so its timeout ends it (rule J13). */

import { durationMs } from "@bufbuild/protobuf/wkt";
import { invalid } from "../errors.js";
import { JournalMismatch, Suspended } from "../failures.js";
import { ChildService, JournalEntryType, type Sleep, WaitOutcome } from "../gen/raftsched/v1/child_pb.js";
import { duration } from "../job-options.js";
import { checkOptions } from "../options.js";
import { describe, SLEEP_SIGNAL } from "./journal.js";
import { checkName, type Run } from "./run.js";

export const YEAR_MS = 365.25 * 86_400_000;

export interface SleepOptions {
  /** Tells this sleep from the handler's others. A run whose sleep has another name than the journal's fails. */
  name?: string;
}

export type SleepEnd = { durationMs: number } | { time: Date };
type Identity = Pick<Sleep, "name" | "duration">;

/** The handler's own sleeps in one run. */
export class Sleeps {
  #repeat = 0;
  /** The duration in the entry of the last sleep, if that sleep had no name and another duration. */
  #displacedMs = 0;

  constructor(private readonly run: Run) {}

  async call(end: SleepEnd, options: SleepOptions): Promise<void> {
    checkOptions(options, { name: "a string" });
    const name = options.name ?? "";
    if (name) checkName("sleep", name);
    const timeoutMs = timeoutMsOf(end);
    const identity = { name, duration: "time" in end ? undefined : duration("durationMs", timeoutMs) };
    await this.run.read();
    this.#compare(identity);
    await sleep(this.run, SLEEP_SIGNAL, this.#repeat, timeoutMs, identity);
    this.#repeat++;
  }

  /** Ends the run if the sleep is about to take the entry of another. */
  #compare(own: Identity): void {
    const call = { type: JournalEntryType.WAIT, signals: [SLEEP_SIGNAL], repeat: this.#repeat };
    const entry = this.run.journal.find(call);
    const stored = entry?.sleep;
    const [ownMs, storedMs] = [own.duration, stored?.duration].map((one) => one && durationMs(one));
    if (entry && stored && (stored.name !== own.name || !stored.duration !== !own.duration)) {
      const kind = own.duration ? "for a duration" : "until a time";
      const action = `come to ${describe({ ...call, sleep: own })} ${kind}`;
      throw this.run.endAsMismatch(entry, action, "change a flow's code with patched()");
    }
    const isDisplaced = !own.name && ownMs !== undefined && ownMs !== storedMs;
    if (isDisplaced && ownMs && ownMs === this.#displacedMs) {
      const problem = `an inserted sleep has taken the journal's entry of the sleep of ${ownMs} ms`;
      throw this.run.end(new JournalMismatch(`${problem}; name the sleeps, and change a flow's code with patched()`));
    }
    this.#displacedMs = (isDisplaced && storedMs) || 0;
  }
}

/** Returns the timeout for a sleep. It is zero for a time that has passed, so that every run makes the same calls. */
function timeoutMsOf(end: SleepEnd): number {
  const field = "time" in end ? "time" : "durationMs";
  const ms = "time" in end ? end.time instanceof Date && end.time.getTime() - Date.now() : end.durationMs;
  if (typeof ms !== "number" || Number.isNaN(ms)) {
    throw invalid(field, "time" in end ? "is not a valid Date" : "must be a number of milliseconds");
  }
  if (ms > YEAR_MS) throw invalid(field, "a sleep can last at most a year; sleep several times");
  return Math.max(Math.ceil(ms), 0);
}

/** Resolves if the sleep is over. Otherwise it ends the run with Suspended. */
export async function sleep(
  run: Run,
  signal: string,
  repeat: number,
  timeoutMs: number,
  own?: Identity,
): Promise<void> {
  if ((await run.reach({ type: JournalEntryType.WAIT, signals: [signal], repeat, sleep: own })).settled) return;
  const timeout = duration("durationMs", timeoutMs);
  const request = {
    ...run.lease,
    signal,
    repeat,
    timeout,
    strict: true,
    sleep: own,
  };
  const { outcome, entry } = await run.call(ChildService.method.checkWait, request);
  if (outcome === WaitOutcome.SUSPEND) throw run.end(new Suspended());
  run.journal.onRecorded(entry);
}
