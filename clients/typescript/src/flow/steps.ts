/** Runs the steps of one run, or answers them from the journal, by rules J3 to J6, J14, J16, J19, J20 and J23. */

import { setImmediate as nextTurn } from "node:timers/promises";
import { isUint8Array } from "node:util/types";
import { timestampMs } from "@bufbuild/protobuf/wkt";
import { status } from "@grpc/grpc-js";
import { failureOf, isError, KeyBusy, Paused, PermanentError, Shutdown, Snooze, unwrapShutdown } from "../failures.js";
import { type JournalEntry, JournalEntryType, JournalOutcome } from "../gen/raftsched/v1/child_pb.js";
import { ResultEncoding } from "../gen/raftsched/v1/execution_pb.js";
import type { RetryOptions } from "../job-options.js";
import { type Decoder, decodeStored, encodeResult, json, MAX_STEP_BYTES } from "../values.js";
import { type Awaiters, awaiters } from "./branches.js";
import { isSettled, SLEEP_SIGNAL } from "./journal.js";
import { scopeIn, within } from "./nesting.js";
import type { Overlap } from "./overlaps.js";
import { type Cluster, checkName, lateCall, outcomeOfRefusal, permanentIf, type Run } from "./run.js";
import { sleep } from "./sleeps.js";
import { type ErrorClass, rebuildError, type StoredError, storeError, verdictOf, withVerdict } from "./step-errors.js";
import { isRetried, jobPolicyOf, policyOf, type StepPolicy, Tries } from "./step-retries.js";

/** A run frees its slot for a pause of this length, once the handler has had `IDLE_MS` to make another call (J20). */
const LONG_PAUSE_MS = 30_000;
const IDLE_MS = 1_000;

/**
 * `retry`, or `maxAttempts` and `backoffMs`, give the step its own retry policy, and mean what they mean for a job.
 * Without them, the step is retried by its job's policy.
 */
export interface StepOptions<T> extends RetryOptions {
  /** Reads the result. Default: `json()`. */
  decode?: Decoder<T>;
  /**
   * The classes that the handler tests the step's error against with `instanceof`. A later run finds them by
   * name, or fails. An instance is rebuilt from its JSON properties, without a call of its constructor.
   */
  errors?: readonly ErrorClass[];
}

interface Step {
  readonly name: string;
  /** That of the current try, once `#reach` has resolved. */
  repeat: number;
  /** Unset only if neither the step nor its lease has a policy. */
  readonly policy?: StepPolicy;
  readonly tries: Tries;
  readonly work: () => unknown;
  readonly errors: readonly ErrorClass[];
  readonly overlap: Overlap;
  /** Whether its branch was left behind, and has come to it only after the handler's next call. */
  readonly isLate: boolean;
  /** The error of the latest try that was followed by a pause. */
  lastError?: StoredError;
  /** The pause in place that is to precede the next try. */
  pauseMs?: number;
  /** Set when another step's error has gone to a `Promise.all`, so that the handler may no longer await this one. */
  isLeftBehind?: true;
  /** Set when the step must begin no further try (rule J19). */
  givesUp?: true;
  /** Whether the current try has begun without a claim (rule J23). */
  isUnclaimed?: boolean;
  /** Ends the current pause in place. */
  wake?: AbortController;
}

/** How a try has ended if it has neither a result nor an error for the handler. */
type Interruption = "retried" | "handing over";

export class Steps {
  /** The steps that the handler has called, until they have ended. */
  readonly called = new Pending();
  /** The tries that were allowed to begin, until their outcomes are stored. */
  readonly begun = new Pending();
  /** Set if a cancel lets those tries finish (rule J21). It resolves when the handler's signal aborts. */
  finishing?: Promise<unknown>;
  /**
   * The step that is recording a pause and checking its sleep, or passing those of earlier runs. Other steps wait for
   * it, because the sleep may suspend the run, and because they come after its entries in the journal.
   */
  readonly #sleeping = new Pending();
  /** Counts each name's errors that are in the journal. */
  readonly #repeats = new Map<string, number>();
  /** The steps in progress, each with the promise of its outcome. */
  readonly #active = new Map<Step, Promise<unknown>>();
  /** Those of them that were in progress when another step's error reached the handler. */
  readonly #siblings = new Set<Step>();
  /**
   * The *strays*: steps that the handler does not visibly await, and that have begun after an error in a concurrent
   * branch. They may belong to branches that it has left behind. Unset before such an error, and after `#endStrays`.
   */
  #strays?: Pending;
  #endingStrays?: Promise<void>;
  /** Whether a step's error has gone to a `Promise.all` of the handler, and whether a call has begun since. */
  #mayHaveAbandoned = false;
  #mayHaveCompensated = false;
  /** Set after that while the code that awaits a step reacts to its outcome. Such code was not left behind. */
  #isReacting = false;
  /** The calls that wait for siblings or strays. */
  readonly #held = new Pending();
  /** The steps whose pauses in place a later run could continue, each with the end of its pause. */
  readonly #pauses = new Map<Step, number>();
  #idle?: NodeJS.Timeout;
  #hasClaimed = false;

  constructor(private readonly run: Run) {}

  /**
   * Call this before each call of the handler, which may be a compensation (rule J19). If a step's error has reached
   * the handler, the returned promise resolves when the steps that were then in progress have ended. They give up only
   * for the handler's own call after a rejected `Promise.all`. Otherwise the handler may still want their results.
   * A call that the handler awaits also follows the strays.
   */
  endSiblings(caller = this.#caller()): Promise<void> | undefined {
    if (!caller || scopeIn(this.run)) return undefined;
    if (caller.isHandlersOwn) {
      for (const step of this.#siblings) {
        if (!step.isLeftBehind) continue;
        step.givesUp = true;
        step.wake?.abort();
      }
    }
    if (caller.reachesHandler && this.#strays) this.#endingStrays ??= this.#endStrays(this.#strays);
    const ending = (caller.reachesHandler && this.#endingStrays) || (this.#siblings.size && this.#siblingsEnded());
    return ending ? this.#held.add(ending).then(() => this.run.admit()) : undefined;
  }

  /** A stack trace is slow, so it is taken only after a step's error. */
  #caller(): Awaiters | undefined {
    return this.#siblings.size || this.#strays || this.#mayHaveAbandoned ? awaiters() : undefined;
  }

  #siblingsEnded(): Promise<unknown> {
    return Promise.allSettled([...this.#siblings].map((step) => this.#active.get(step)));
  }

  async #endStrays(strays: Pending): Promise<void> {
    do {
      await Promise.all([this.#siblingsEnded(), strays.ended()]);
      // Meanwhile, their branches call their next steps.
      await nextTurn();
    } while (this.#siblings.size || strays.size);
    this.#strays = this.#endingStrays = undefined;
    this.#mayHaveCompensated = this.#mayHaveAbandoned;
  }

  /** Call this while a step's error is on its way to the code that awaits the step. */
  #onErrorHandedOver(): void {
    const { reachesHandler, isHandlersOwn, isInPromiseAll } = awaiters();
    if (isInPromiseAll) for (const step of this.#siblings) step.isLeftBehind = true;
    if (!isHandlersOwn) this.#strays ??= new Pending();
    this.#mayHaveAbandoned ||= isInPromiseAll && reachesHandler;
  }

  async call<T>(name: string, work: () => unknown, options: StepOptions<T>): Promise<T> {
    const { decode, errors } = options;
    const { run } = this;
    checkName("step", name);
    if (scopeIn(run)) {
      const refused = `the step "${name}" cannot be called inside another step or a spawn`;
      const advice = "call it from the handler itself";
      throw run.end(new PermanentError(`${refused}, because a later run could skip it unnoticed: ${advice}`));
    }
    run.admit();
    const policy = this.#policyOf(options);
    const caller = this.#caller();
    const isLate = this.#mayHaveCompensated && !this.#isReacting && !!caller?.isAbandoned;
    const ending = this.endSiblings(caller);
    if (ending) await ending;
    const calling = this.called.add(
      run.overlaps.during("step", name, (overlap) => {
        run.unhandled.onCall();
        const repeat = this.#repeats.get(name) ?? 0;
        const step = { name, repeat, policy, tries: new Tries(), work, errors: errors ?? [], overlap, isLate };
        const outcome = this.#outcomeOf(step);
        this.#active.set(step, outcome);
        return outcome;
      }),
    );
    if (!caller?.reachesHandler) this.#strays?.add(calling);
    let result: Uint8Array;
    try {
      result = await calling;
    } catch (error) {
      if (!run.ended) this.#onErrorHandedOver();
      // At this error, the handler might abort its other steps.
      if (this.finishing) await this.finishing;
      throw error;
    } finally {
      this.#isReacting = this.#mayHaveCompensated;
      if (this.#isReacting) process.nextTick(() => (this.#isReacting = false));
    }
    run.unhandled.supersede({ type: JournalEntryType.STEP, name });
    try {
      // The first run decodes the value too, so that it sees what later runs will see.
      return decodeStored(`step ${name}`, decode ?? json(), result, ResultEncoding.JSON_BYTES);
    } catch (error) {
      throw run.end(error);
    }
  }

  #policyOf(options: RetryOptions): StepPolicy | undefined {
    try {
      return policyOf(options) ?? jobPolicyOf(this.run.settings.execution.job.retry);
    } catch (error) {
      throw permanentIf(status.INVALID_ARGUMENT, error);
    }
  }

  async #outcomeOf(step: Step): Promise<Uint8Array> {
    try {
      for (;;) {
        const { entry, settled } = await this.#reach(step);
        const result = await (settled ? this.#recall(step, settled) : this.#begin(step, entry));
        if (result !== "retried") return result;
      }
    } finally {
      this.#active.delete(step);
      this.#siblings.delete(step);
      this.#lookLater();
    }
  }

  async #reach(step: Step): ReturnType<Run["reach"]> {
    await this.run.read();
    while (this.#sleeping.size) {
      await this.#sleeping.ended();
      if (this.run.ended) throw this.run.ended;
    }
    const first = this.run.journal.find({ type: JournalEntryType.STEP, name: step.name, repeat: step.repeat });
    const reaching = this.#passEarlierTries(step);
    return first && !first.concurrent && isSettled(first) && verdictOf(first.error).pauseMs !== undefined
      ? this.#sleeping.add(reaching)
      : reaching;
  }

  /** The journal decides whether a failure is followed by a pause and another try, whatever the step's policy is now. */
  async #passEarlierTries(step: Step): ReturnType<Run["reach"]> {
    const { run } = this;
    for (; ; step.repeat++) {
      const call = { type: JournalEntryType.STEP, name: step.name, repeat: step.repeat };
      const found = await run.reach(call);
      const { entry, settled } = found;
      // This run does not make the call that got this failure (rule J1).
      if (entry && run.journal.isInSettledCall(entry)) continue;
      const { pauseMs, isSpared } = verdictOf(entry?.error);
      if (!entry || pauseMs === undefined) return found;
      step.tries.add(pauseMs, isSpared, entry.startTime && timestampMs(entry.startTime));
      step.lastError = entry.error;
      const elapsedMs = entry.endTime ? Math.max(Date.now() - timestampMs(entry.endTime), 0) : 0;
      const leftMs = Math.max(pauseMs - elapsedMs, 0);
      const hasSlept = run.journal.find({ type: JournalEntryType.WAIT, signals: [pauseOf(step)], repeat: step.repeat });
      if (!hasSlept && run.journal.find({ ...call, repeat: step.repeat + 1 })) continue;
      if (entry.concurrent && !hasSlept) step.overlap.concurrent = true;
      if (hasSlept || (settled && !this.#pausesInPlace(step))) await this.#sleep(step, leftMs);
      else step.pauseMs = leftMs;
      // The cluster lets the next try take over the entry of an unsettled one.
      if (!settled) return found;
    }
  }

  #pausesInPlace({ overlap }: Step): boolean {
    return overlap.concurrent || this.run.closed || this.run.mustNotRestart;
  }

  #sleep(step: Step, pauseMs: number): Promise<void> {
    // The handler must not take a refused sleep for the step's failure (rule J4).
    return sleep(this.run, pauseOf(step), step.repeat, pauseMs).catch((error) => Promise.reject(this.run.end(error)));
  }

  async #pauseInPlace(step: Step, pauseMs: number, isRecorded = false): Promise<void> {
    const { run } = this;
    const { signal } = run.settings.execution;
    step.wake = new AbortController();
    if (isRecorded) this.#pauses.set(step, performance.now() + pauseMs);
    this.#lookLater();
    if (!step.givesUp) await run.pause(pauseMs, step.wake.signal);
    this.#pauses.delete(step);
    if (run.ended || signal.aborted) throw run.end(signal.reason);
    // The handler has ended without this step, which stays open for a later run.
    if (run.closed && !step.givesUp) throw lateCall();
  }

  #lookLater(): void {
    clearTimeout(this.#idle);
    if (this.#pauses.size) this.#idle = setTimeout(() => this.#leavePauses(), IDLE_MS).unref();
  }

  /** If all steps are in long pauses, snoozes until the first ends. A run that was woken early ends that pause. */
  #leavePauses(): void {
    const { run } = this;
    const pauses = [...this.#pauses];
    if (run.overlaps.active.spawn) this.#lookLater();
    if (run.overlaps.active.spawn || run.mustNotRestart || !pauses.length || pauses.length < this.#active.size) return;
    // A call that waits may be a compensation, which a later run could begin before these steps (rule J19).
    if (this.#held.size) return;
    const [first, endMs] = pauses.reduce((one, other) => (other[1] < one[1] ? other : one));
    const leftMs = endMs - performance.now();
    if (leftMs < LONG_PAUSE_MS) return;
    if (this.#hasClaimed) run.end(new Paused(leftMs, first.name));
    else first.wake?.abort();
  }

  async #recall(step: Step, entry: JournalEntry): Promise<Uint8Array> {
    const { outcome, value, error, concurrent } = entry;
    await this.run.order.remembered(entry);
    if (outcome === JournalOutcome.DONE) return value;
    if (outcome === JournalOutcome.RESULT_LOST) {
      throw this.run.end(new PermanentError(`the step "${step.name}" has taken effect, but ${error?.message}`));
    }
    throw this.#errorFor(step, error as StoredError, concurrent, true);
  }

  /** Returns the error that the handler is about to get. */
  #errorFor(step: Step, stored: StoredError, concurrent: boolean, isRemembered: boolean): Error {
    const { name, repeat, errors, policy } = step;
    let error: Error;
    try {
      error = rebuildError(stored, errors, name);
    } catch (mismatch) {
      throw this.run.end(mismatch);
    }
    const { isLastTry } = verdictOf(stored);
    const isExhausted = isLastTry && !!policy && isRetried(failureOf(error), policy);
    this.#repeats.set(name, repeat + 1);
    this.run.unhandled.onStepFailed({ name, error, concurrent, isRemembered, isLastTry, isExhausted });
    for (const other of this.#active.keys()) this.#siblings.add(other);
    return error;
  }

  async #begin(step: Step, entry?: JournalEntry): Promise<Uint8Array | "retried"> {
    const { run } = this;
    const { signal } = run.settings.execution;
    if (step.isLate) {
      const problem = `the step "${step.name}" could overtake a compensation, because its Promise.all is not awaited`;
      throw run.end(new PermanentError(`${problem}: await Promise.allSettled before the handler's next call`));
    }
    if (step.pauseMs !== undefined) await this.#pauseInPlace(step, step.pauseMs, true);
    step.pauseMs = undefined;
    if (signal.aborted) throw run.end(signal.reason);
    // The handler has ended while the sleep before this try was being checked.
    if (run.closed && step.lastError && !step.givesUp) throw lateCall();
    if (!run.isHandingOver) {
      const outcome = await this.begun.add(this.#perform(step, entry));
      if (outcome !== "handing over") return outcome;
    }
    await this.begun.ended();
    throw run.end(new Shutdown());
  }

  async #perform(step: Step, entry?: JournalEntry): Promise<Uint8Array | Interruption> {
    try {
      return await this.#claimAndCall(step, entry);
    } finally {
      if (step.isUnclaimed) {
        // A try that snoozes has no completion.
        await this.run.unclaimed.claimNow();
        this.run.unclaimed.end();
      }
    }
  }

  async #claimAndCall(step: Step, entry?: JournalEntry): Promise<Uint8Array | Interruption> {
    const { run } = this;
    if (entry?.concurrent) step.overlap.concurrent = true;
    const { completed, result, stepKey, isSpared } = await this.#claim(step, entry);
    if (completed) return result;
    // The claim gives the surrender an entry. A try that was interrupted may have taken effect, so it is made again.
    if (step.givesUp && step.lastError && entry?.outcome !== JournalOutcome.PENDING) {
      throw await this.#fail(step, withVerdict(step.lastError, { isLastTry: true }));
    }
    for (;;) {
      const tried = await within({ run, key: stepKey }, step.work).then(
        (value) => ({ value }),
        (thrown: unknown) => ({ thrown }),
      );
      if ("value" in tried) return this.#succeed(step, tried.value);
      if (run.ended || run.settings.execution.signal.aborted) throw tried.thrown;
      const error = unwrapShutdown(tried.thrown);
      if (!(error instanceof Snooze)) return this.#onError(step, error, isSpared);
      if (error instanceof Shutdown) return "handing over";
      // A test that skips pauses would never reach the time for which the step is waiting.
      if (!this.#pausesInPlace(step) || run.settings.skipsPauses) throw run.end(error);
      await this.#pauseInPlace(step, failureOf(error).retryAfterMs);
      if (run.isHandingOver) return "handing over";
      if (step.givesUp) {
        const last = step.lastError ?? storeError(new Error(`the step has given up its snooze: ${error.message}`));
        throw await this.#fail(step, withVerdict(last, { isLastTry: true }));
      }
    }
  }

  /** Records a failed try. Throws the handler's error, unless another try follows. */
  async #onError(step: Step, thrown: unknown, isClaimSpared?: boolean): Promise<"retried"> {
    const { policy, tries } = step;
    const { settings } = this.run;
    const failure = failureOf(thrown);
    const isSpared = (isClaimSpared && !settings.execution.job.atMostOnceGraceMs) || undefined;
    const pauseMs = policy && !step.givesUp ? tries.pauseMsAfter(failure, policy, isSpared) : undefined;
    if (!policy || pauseMs === undefined) {
      const error = await this.#fail(step, storeError(thrown, { isLastTry: policy && true }, step.errors));
      if (isError(thrown)) error.stack = thrown.stack;
      throw error;
    }
    tries.add(pauseMs, isSpared);
    const which = isSpared ? "a try under an open circuit" : `try ${tries.used} of ${policy.maxAttempts}`;
    settings.onRetry(`${which} of the step "${step.name}" has failed, and the next follows in ${pauseMs} ms`, failure);
    step.lastError = storeError(thrown, { pauseMs, isSpared }, step.errors);
    const isInPlace = this.#pausesInPlace(step);
    if (isInPlace) step.pauseMs = pauseMs;
    const recording = this.#complete(step, { error: step.lastError, isRetried: true });
    await (isInPlace ? recording : this.#sleeping.add(recording.then(() => this.#sleep(step, pauseMs))));
    step.repeat++;
    return "retried";
  }

  async #succeed(step: Step, value: unknown): Promise<Uint8Array> {
    let result: Uint8Array;
    try {
      const stored = isUint8Array(value) ? Buffer.from(value).toString("base64") : value;
      result = encodeResult(stored, json(), MAX_STEP_BYTES).data;
    } catch (error) {
      (error as Error).message +=
        ` (in the step "${step.name}", which has taken effect; to go on, replay from that step)`;
      await this.#complete(step, { error: storeError(error), resultLost: true });
      throw this.run.end(error);
    }
    const { concurrent } = step.overlap;
    await this.run.order.stored(concurrent, (endOrder) =>
      this.#complete(step, { result, endOrder, claimsNext: !concurrent }),
    );
    return result;
  }

  /** Records the step's final error, and returns the error that the handler is to get. */
  async #fail(step: Step, error: StoredError): Promise<Error> {
    await this.run.order.stored(step.overlap.concurrent, (endOrder) => this.#complete(step, { error, endOrder }));
    return this.#errorFor(step, error, step.overlap.concurrent, false);
  }

  async #claim(step: Step, entry?: JournalEntry): ReturnType<Cluster["claim"]> {
    const { cluster, execution } = this.run.settings;
    const call = this.#requestOf(step, { usesOwnKey: true });
    const { unclaimed } = this.run;
    const send = () =>
      cluster.claim({ ...call, executionId: execution.id, keepWhileUnfinished: true }, execution.signal);
    const stepKey = entry || step.repeat || step.overlap.concurrent ? undefined : unclaimed.begin(step.name, send);
    step.isUnclaimed = !!stepKey;
    unclaimed.onRequest();
    try {
      // If another step's claim came later, it would flag this step's failure as handled.
      const earlier = !stepKey && unclaimed.claimNow();
      if (earlier) await earlier;
      const claim = stepKey
        ? { claimed: true, completed: false, result: new Uint8Array(), stepKey, isSpared: false }
        : await send();
      if (!claim.claimed && !claim.completed) throw new KeyBusy(call.key);
      this.run.journal.onRecorded(entry);
      this.#hasClaimed = true;
      return claim;
    } catch (error) {
      throw this.run.end(outcomeOfRefusal(error));
    }
  }

  /** A step is completed even if the handler was stopped, so that its work is not repeated. */
  async #complete(step: Step, { result, ...outcome }: Completion): Promise<void> {
    const { cluster, onAttemptsReset } = this.run.settings;
    const fields = { ...outcome, isUnclaimed: step.isUnclaimed };
    if (step.isUnclaimed) this.run.unclaimed.end();
    try {
      const { stepKeySeed } = await cluster.complete({ ...this.#requestOf(step, fields), result });
      if (!step.overlap.concurrent) this.run.unclaimed.onCompleted(stepKeySeed);
    } catch (refusal) {
      throw this.run.end(refusal);
    }
    if (!outcome.error) onAttemptsReset?.();
  }

  #requestOf({ name, repeat, overlap }: Step, fields: object) {
    const { id, job, runIdempotencyKey, token } = this.run.settings.execution;
    const step = { executionId: id, repeat, ...overlap, ...fields };
    return { namespace: job.namespace, key: `${runIdempotencyKey}/step/${name}`, token, step };
  }
}

interface Completion {
  result?: Uint8Array;
  error?: StoredError;
  resultLost?: true;
  isRetried?: true;
  endOrder?: number;
  claimsNext?: boolean;
}

/** Returns the signal of the sleeps between the step's tries. */
function pauseOf({ name }: Step): string {
  return `${SLEEP_SIGNAL}/${name}`;
}

/** Counts promises until they settle. */
class Pending {
  size = 0;
  readonly #waiters: (() => void)[] = [];

  /** Returns the same promise, so its awaiter can add the next one before any caller of `ended` continues. */
  add<T>(promise: Promise<T>): Promise<T> {
    const remove = () => {
      if (!--this.size) for (const wake of this.#waiters.splice(0)) wake();
    };
    this.size++;
    promise.then(remove, remove);
    return promise;
  }

  async ended(): Promise<void> {
    while (this.size) await new Promise<void>((wake) => this.#waiters.push(wake));
  }
}
