/** The spawns, waits, sleeps, patches, cleanups and rounds of one run of a handler, and the checks at its end. */

import { status } from "@grpc/grpc-js";
import type { NewJob } from "../client.js";
import { invalid } from "../errors.js";
import { FinalFailure, failureOf, PermanentError, Snooze, Suspended, WaitTimeout } from "../failures.js";
import {
  ChildService,
  type JournalEntry,
  JournalOutcome,
  JournalEntryType as Type,
  WaitOutcome,
} from "../gen/raftsched/v1/child_pb.js";
import { duration, jobOf } from "../job-options.js";
import { checkOptions, checkType } from "../options.js";
import { type Decoder, decodeStored } from "../values.js";
import { Children, failureOfWait, type Items, pagesOf } from "./children.js";
import { identityOf } from "./journal.js";
import { scopeIn, within } from "./nesting.js";
import type { Overlap } from "./overlaps.js";
import { checkName, lateCall, outcomeOfRefusal, permanentIf, Run, type RunSettings } from "./run.js";
import { type SleepEnd, type SleepOptions, Sleeps } from "./sleeps.js";
import { Steps } from "./steps.js";
import type { Finality } from "./unhandled.js";

export interface WaitOptions {
  /** Throws WaitTimeout this long after the first run reached the wait, and again in later runs. Default: never. */
  timeoutMs?: number;
  /** Ends the wait as soon as one child has failed. The others continue, unless the handler cancels them. */
  failFast?: boolean;
  /** Declares that children may fail. The wait then throws no ChildFailed. */
  allowFailures?: boolean;
}

type WaitTarget = Partial<Pick<JournalEntry, "afterSpawn" | "throughSpawn" | "failFast" | "signals">>;

/** A run gets its Flow at its first step, spawn, wait or patch, or at its return if its journal has entries. */
export class Flow {
  /** Whether the handler has declared that it returns before the end of its journal. */
  endsEarly = false;
  readonly steps: Steps;
  readonly #run: Run;
  readonly #sleeps: Sleeps;
  #uploads = 0;
  /** The next wait for children covers the spawns with afterSpawn < number <= throughSpawn. */
  readonly #spawns = { afterSpawn: 0, throughSpawn: 0 };
  /** Counts the cleanups, and the waits that have had an outcome, by their identities without `repeat`. */
  readonly #repeats = new Map<string, number>();
  readonly #patches = new Map<string, Promise<boolean>>();

  constructor(settings: RunSettings) {
    this.#run = new Run(settings);
    this.steps = new Steps(this.#run);
    this.#sleeps = new Sleeps(this.#run);
  }

  /** The idempotency key of the step whose function is the caller, if it has its own. */
  get stepKey(): string | undefined {
    return scopeIn(this.#run)?.key;
  }

  /** Whether the worker reports this error, whatever the handler does with it. */
  hasEndedWith(error: unknown): boolean {
    return error === this.#run.ended;
  }

  /** Applies rule J17 before a send or a `dedup`; see `AdmitSend`. */
  admitSend(handler?: string): Promise<void> | undefined {
    const run = this.#run;
    if (scopeIn(run) || run.closed || run.settings.execution.signal.aborted) return undefined;
    // A `catch` or `finally` block also runs when the handler leaves for a wait, and so does code after `allSettled`.
    if (handler === undefined) return run.ended instanceof Snooze ? Promise.reject(run.ended) : undefined;
    if (run.ended) return Promise.reject(run.ended);
    run.looseSend = handler;
    if (!run.settings.hasEntries) return undefined;
    return run.read().then(() => {
      if (run.journal.hasEntriesAhead(false)) throw run.endForLooseSend();
    });
  }

  spawn<T, R>(key: string, items: Items<T>, describe: (item: T) => NewJob, decode: Decoder<R>): Promise<Children<R>> {
    return this.#during("spawn", key, async (overlap) => {
      checkType("decode", decode, "a function");
      this.#run.failedLists.delete(key);
      const { settled } = await this.#run.reach({ type: Type.SPAWN, name: key });
      const { spawn, count } = settled
        ? { spawn: settled.spawn, count: settled.children?.total ?? 0 }
        : await within({ run: this.#run }, () => this.#upload(key, pagesOf(items, describe), overlap));
      this.#spawns.throughSpawn = Math.max(this.#spawns.throughSpawn, spawn);
      return new Children(this.#run, { spawn, name: key, results: settled?.results ?? [] }, count, decode, this.steps);
    });
  }

  waitForChildren(options: WaitOptions): Promise<void> {
    return this.#wait(async () => {
      checkOptions(options, { timeoutMs: "a number", failFast: "a boolean", allowFailures: "a boolean" });
      const target = { ...this.#spawns, failFast: options.failFast ?? false };
      const entry = await this.#outcomeOf(target, options, "all children ended");
      const { children, failedSpawns } = entry;
      if (!children?.unfinished) this.#spawns.afterSpawn = target.throughSpawn;
      if (failedSpawns.length && !options.allowFailures) {
        this.#run.unhandled.onFailed(entry, entry.handled);
        throw await failureOfWait(this.#run, failedSpawns);
      }
    });
  }

  waitForSignal<T>(name: string, decode: Decoder<T>, options: WaitOptions): Promise<T> {
    return this.#wait(async () => {
      if (!name) throw invalid("name", "must not be empty");
      return (await this.#firstSignal([name], decode, options)).value;
    });
  }

  waitAny<N extends string, T>(names: readonly N[], decode: Decoder<T>, options: WaitOptions) {
    return this.#wait(async () => {
      checkType("names", names, "a list of strings");
      if (!names.length || !names.every(Boolean)) throw invalid("names", "must have at least one name, and none empty");
      return this.#firstSignal([...new Set(names)], decode, options);
    });
  }

  sleep(end: SleepEnd, options: SleepOptions = {}): Promise<void> {
    return this.#wait(() => this.#sleeps.call(end, options));
  }

  async patched(name: string): Promise<boolean> {
    checkName("patch", name);
    this.#run.admit(!!scopeIn(this.#run));
    const applies = this.#patches.get(name) ?? this.#decidePatch(name);
    this.#patches.set(name, applies);
    return applies;
  }

  /** Applies rule J21. */
  onCancel(name: string, describe?: () => NewJob): Promise<void> {
    const run = this.#run;
    return this.#alone("onCancel", async () => {
      checkName("cleanup", name);
      const cleanup = describe && encoded(describe());
      if (cleanup) run.settings.onCleanup?.();
      const identity = identityOf({ type: Type.CLEANUP, name });
      const repeat = this.#repeats.get(identity) ?? 0;
      this.#repeats.set(identity, repeat + 1);
      if ((await run.reach({ type: Type.CLEANUP, name, repeat })).settled) return;
      run.unclaimed.onRequest();
      // It is sent even after a cancel, since the step before it may have taken effect.
      await run.settings.cluster
        .call(ChildService.method.setCleanup, { ...run.lease, name, repeat, cleanup })
        .catch((error) => Promise.reject(outcomeOfRefusal(error)));
      run.journal.onRecorded();
    });
  }

  /** Applies rule J22. */
  continueAsNew(describe: () => NewJob): Promise<never> {
    const run = this.#run;
    return this.#alone("continueAsNew", async () => {
      const { handler, payload } = encoded(describe());
      const own = run.settings.execution.job.handler;
      if (handler !== own) throw invalid("task", `is "${handler}"; a flow continues with its own task, "${own}"`);
      run.settings.onCall?.();
      run.endIfListFailed();
      await this.#checkReturn("continued as new");
      await run.call(ChildService.method.continueAsNew, { ...run.lease, payload });
      throw new Suspended();
    });
  }

  /** Ends a run whose handler has returned. Rejects with the error that replaces the result, if there is one. */
  async onReturn(): Promise<void> {
    const run = this.#run;
    if (run.overlaps.active.spawn || run.overlaps.active.wait) {
      run.end(new PermanentError("the handler has returned during a spawn or a wait: is an await missing?"));
    }
    await this.#close();
    if (run.ended) throw run.ended;
    await this.#checkReturn("returned");
  }

  async #checkReturn(action: string): Promise<void> {
    const run = this.#run;
    if (this.endsEarly) return;
    await run.read();
    const skipped = run.journal.skippedByReturn();
    if (skipped) throw run.endAsMismatch(skipped, action, "declare an early return with endEarly()");
  }

  /** Ends a run whose handler has thrown. Resolves to the error to report, and never rejects. */
  async onThrow(thrown: unknown): Promise<unknown> {
    const run = this.#run;
    const { ended } = run;
    await this.#close();
    if (ended) return ended;
    // A later call would make the cluster take the failures for handled again.
    run.end(lateCall());
    let failure = thrown;
    try {
      const isHandOver = thrown instanceof Snooze && run.settings.execution.draining.aborted;
      const end = { isHandOver, isJournalAhead: run.journal.hasEntriesAhead(false) };
      const { steps: unhandledSteps, spawns: unhandledSpawns, final } = run.unhandled.behind(thrown, end);
      failure = final ? asFinal(thrown, final) : run.afterLooseSend(thrown);
      if (unhandledSteps.length || unhandledSpawns.length) {
        await run.call(ChildService.method.amendJournal, { ...run.lease, unhandledSteps, unhandledSpawns });
      }
      return thrown instanceof Snooze ? this.#checkSnooze(thrown, unhandledSteps) : failure;
    } catch (error) {
      this.#logUnsent(error);
      return failure;
    }
  }

  /** `Promise.all` rejects while its other steps are in progress, and a retry would repeat those. */
  #close(): Promise<void> {
    this.#run.close();
    return this.steps.called.ended();
  }

  /** Applies rule J11, and returns the error to report. */
  #checkSnooze(snooze: Snooze, reopenedSteps: string[]): Error {
    const { unhandled, settings } = this.#run;
    const call = unhandled.finalFailure(reopenedSteps);
    if (!call || unhandled.hasCallSnoozed || settings.execution.draining.aborted) return snooze;
    const text =
      `the handler may snooze forever, because it has gone past the failure of ${call}, which every later run gets ` +
      "again; repeat that call in a loop with a wait, or snooze inside a step";
    return new PermanentError(text);
  }

  #logUnsent(error: unknown): void {
    if (this.#run.settings.execution.signal.aborted) return;
    this.#run.log(`the journal could not be checked or amended at the handler's end: ${failureOf(error).error}`);
  }

  async #upload(key: string, pages: ReturnType<typeof pagesOf>, overlap: Overlap) {
    const run = this.#run;
    const upload = { ...run.lease, key, upload: ++this.#uploads };
    for await (const page of this.#notingErrors(key, pages)) {
      if (run.ended) throw run.ended;
      const { concurrent } = overlap;
      const response = await run.call(ChildService.method.spawnChildren, { ...upload, ...page, concurrent });
      if (!response.spawn) continue;
      run.journal.onRecorded();
      return response;
    }
    throw new Error("the cluster has not completed the spawn at its last page");
  }

  async *#notingErrors<T>(key: string, pages: AsyncIterable<T>): AsyncGenerator<T> {
    try {
      yield* pages;
    } catch (error) {
      this.#run.failedLists.set(key, permanentIf(status.INVALID_ARGUMENT, error));
      throw error;
    }
  }

  async #decidePatch(name: string): Promise<boolean> {
    const run = this.#run;
    const call = { type: Type.PATCH, name };
    await run.read();
    if (run.journal.reach(call)) return true;
    const concurrent = run.overlaps.active.step + run.overlaps.active.spawn > 0;
    if (run.journal.hasEntriesAhead(concurrent)) return false;
    await run.reach(call);
    return (await run.call(ChildService.method.amendJournal, { ...run.lease, patch: name, concurrent })).patched;
  }

  async #firstSignal<N extends string, T>(signals: N[], decode: Decoder<T>, options: WaitOptions) {
    checkType("decode", decode, "a function");
    checkOptions(options, { timeoutMs: "a number" });
    const event = `the signal "${signals.join('" or "')}" came`;
    const { signal, value, encoding } = await this.#outcomeOf({ signals }, options, event);
    return { name: signal as N, value: decodeStored(`signal ${signal}`, decode, value, encoding) };
  }

  #wait<T>(body: () => Promise<T>): Promise<T> {
    const waiting = this.#during("wait", "", body);
    // A wait rejects in normal use, so a missing `await` must not end the process. `onReturn` reports that mistake.
    waiting.catch(() => {});
    return waiting;
  }

  /** Runs a call that overlaps with no other, like a wait, and whose every error ends the run. */
  #alone<T>(method: string, body: () => Promise<T>): Promise<T> {
    const calling = this.#during("wait", method, body).catch((error) => Promise.reject(this.#run.end(error)));
    // The worker reports that error, so a missing `await` must not end the process.
    calling.catch(() => {});
    return calling;
  }

  /** Returns the entry of a wait that is over, or throws WaitTimeout or Suspended. */
  async #outcomeOf(target: WaitTarget, { timeoutMs }: WaitOptions, event: string): Promise<JournalEntry> {
    const identity = identityOf({ type: Type.WAIT, ...target });
    const repeat = this.#repeats.get(identity) ?? 0;
    // A timeout that is computed from a deadline is negative in a later run.
    const timeout = duration("timeoutMs", timeoutMs && Math.max(timeoutMs, 0));
    const { settled } = await this.#run.reach({ type: Type.WAIT, ...target, repeat });
    const entry = settled ?? (await this.#check(target, repeat, timeout));
    this.#repeats.set(identity, repeat + 1);
    if (entry.outcome === JournalOutcome.TIMED_OUT) {
      this.#run.unhandled.onFailed(entry, entry.handled);
      throw new WaitTimeout(`the wait has timed out before ${event}`);
    }
    this.#run.unhandled.supersede(entry);
    return entry;
  }

  async #check({ signals = [], ...spawns }: WaitTarget, repeat: number, timeout: ReturnType<typeof duration>) {
    const run = this.#run;
    const [signal, ...otherSignals] = signals;
    const request = { ...run.lease, ...spawns, signal, otherSignals, repeat, timeout, strict: true };
    const { outcome, entry } = await run.call(ChildService.method.checkWait, request);
    if (outcome === WaitOutcome.SUSPEND) throw run.end(new Suspended());
    run.journal.onRecorded(entry);
    return entry as JournalEntry;
  }

  async #during<T>(kind: "spawn" | "wait", name: string, body: (overlap: Overlap) => Promise<T>): Promise<T> {
    this.#run.admit();
    const ending = this.steps.endSiblings();
    if (ending) await ending;
    try {
      return await this.#run.overlaps.during(kind, name, body);
    } catch (error) {
      this.#run.unhandled.hasCallSnoozed ||= error instanceof Snooze;
      throw permanentIf(status.INVALID_ARGUMENT, error);
    }
  }
}

function encoded({ handler, ...settings }: NewJob) {
  return jobOf(handler, settings, false);
}

/** Returns what to report for an error that comes from this failure, so that the job is not retried. */
function asFinal(thrown: unknown, { step: { name, isExhausted }, isHandled }: Finality): unknown {
  const { permanent, snooze } = failureOf(thrown);
  if (permanent || snooze) return thrown;
  const note = isHandled
    ? `the error of the step "${name}" is final, because the handler went on after it`
    : `the retry policy of the step "${name}" allows no further try`;
  return new FinalFailure(thrown, note, isExhausted);
}
