/** Runs the steps of one run, or answers them from the journal, by rules J3 to J6 and J14. */

import { isUint8Array } from "node:util/types";
import { timestampMs } from "@bufbuild/protobuf/wkt";
import { status } from "@grpc/grpc-js";
import { failureOf, isError, KeyBusy, PermanentError, Shutdown, Snooze, unwrapShutdown } from "../failures.js";
import { type JournalEntry, JournalEntryType, JournalOutcome } from "../gen/raftsched/v1/child_pb.js";
import { ResultEncoding } from "../gen/raftsched/v1/execution_pb.js";
import type { RetryOptions } from "../job-options.js";
import { type Decoder, decodeStored, encodeResult, json, MAX_STEP_BYTES } from "../values.js";
import { isSettled, SLEEP_SIGNAL } from "./journal.js";
import { isWithin, within } from "./nesting.js";
import type { Overlap } from "./overlaps.js";
import { checkName, lateCall, outcomeOfRefusal, permanentIf, type Run } from "./run.js";
import { sleep } from "./sleeps.js";
import { type ErrorClass, rebuildError, type StoredError, storeError, verdictOf } from "./step-errors.js";
import { policyOf, type StepPolicy, Tries } from "./step-retries.js";

/**
 * `retry`, or `maxAttempts` and `backoffMs`, give the step its own retry policy, and mean what they mean for a job.
 * Without them, a step has one try in each run.
 */
export interface StepOptions<T> extends RetryOptions {
  /** Reads the result. Default: `json()`. */
  decode?: Decoder<T>;
  /**
   * The classes that the handler tests the step's error against with `instanceof`. They are matched by name. An
   * instance is rebuilt from its JSON properties, without a call of its constructor.
   */
  errors?: readonly ErrorClass[];
}

interface Step {
  readonly name: string;
  /** That of the current try, once `#reach` has resolved. */
  repeat: number;
  readonly policy?: StepPolicy;
  tries: Tries;
  readonly work: () => unknown;
  readonly errors: readonly ErrorClass[];
  readonly overlap: Overlap;
  readonly mayBeInner: boolean;
}

/** How a claimed step has ended if it has neither a result nor an error for the handler. */
type Interruption = "slept" | "handing over";

export class Steps {
  /** The steps that the handler has called, until they have ended. */
  readonly called = new Pending();
  /** The steps that were allowed to begin, until their outcomes are stored. */
  readonly #begun = new Pending();
  /**
   * The step that is recording a pause and checking its sleep, or passing those of earlier runs. Other steps wait for
   * it, because the sleep may suspend the run, and because they come after its entries in the journal.
   */
  readonly #sleeping = new Pending();
  /** Counts each name's errors that are in the journal. */
  readonly #repeats = new Map<string, number>();
  /**
   * A run that is draining or closed begins only inner steps. This counts the functions from before then that are in
   * progress. Until those have ended, any step may be an inner one, since a callback can lose its async context.
   */
  #earlier = 0;

  constructor(private readonly run: Run) {}

  get mayBeInside(): boolean {
    return this.#earlier > 0 || isWithin(this);
  }

  async call<T>(name: string, work: () => unknown, options: StepOptions<T>): Promise<T> {
    const { decode, errors } = options;
    const { run, mayBeInside: mayBeInner } = this;
    checkName("step", name);
    run.admit(mayBeInner);
    if (isWithin(this) || isWithin(run)) {
      const refused = `the step "${name}" cannot be called inside another step or a spawn`;
      const advice = "call it from the handler itself";
      throw run.end(new PermanentError(`${refused}, because a later run could skip it unnoticed: ${advice}`));
    }
    const policy = this.#policyOf(options);
    let answer: JournalEntry | undefined;
    const outcome = run.overlaps.during("step", name, async (overlap) => {
      const repeat = this.#repeats.get(name) ?? 0;
      const step = {
        name,
        repeat,
        policy,
        tries: new Tries(),
        work,
        errors: errors ?? [],
        overlap,
        mayBeInner,
      };
      for (;;) {
        const { entry, settled } = await this.#reach(step);
        answer = settled;
        const result = settled ? this.#recall(step, settled) : await this.#begin(step, entry);
        if (result !== "slept") return result;
      }
    });
    const result = await this.called.add(outcome).finally(() => answer && run.order.turn(answer));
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
      return policyOf(options);
    } catch (error) {
      throw permanentIf(status.INVALID_ARGUMENT, error);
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
    return first && isSettled(first) && verdictOf(first.error).pauseMs !== undefined
      ? this.#sleeping.add(reaching)
      : reaching;
  }

  /** The journal decides whether a failure is followed by a pause and another try, whatever the step's policy is now. */
  async #passEarlierTries(step: Step): ReturnType<Run["reach"]> {
    for (; ; step.repeat++) {
      const found = await this.run.reach({ type: JournalEntryType.STEP, name: step.name, repeat: step.repeat });
      // This run does not make the call that got this failure (rule J1).
      if (found.entry && this.run.journal.isInSettledCall(found.entry) && !this.run.overlaps.active.spawn) continue;
      const { pauseMs } = verdictOf(found.settled?.error);
      if (pauseMs === undefined) return found;
      step.tries.add(pauseMs, found.settled?.startTime && timestampMs(found.settled.startTime));
      await this.#sleep(step, pauseMs);
    }
  }

  #sleep({ name, repeat }: Step, pauseMs: number): Promise<void> {
    // The handler must not take a refused sleep for the step's failure (rule J4).
    return sleep(this.run, `${SLEEP_SIGNAL}/${name}`, repeat, pauseMs).catch((error) =>
      Promise.reject(this.run.end(error)),
    );
  }

  #recall({ name, repeat, errors }: Step, { outcome, value, error, concurrent }: JournalEntry): Uint8Array {
    if (outcome === JournalOutcome.DONE) return value;
    if (outcome === JournalOutcome.RESULT_LOST) {
      throw this.run.end(new PermanentError(`the step "${name}" has taken effect, but ${error?.message}`));
    }
    const rebuilt = rebuildError(error as StoredError, errors);
    this.#repeats.set(name, repeat + 1);
    this.run.unhandled.onStepFailed({ error: rebuilt, name, concurrent, isLastTry: verdictOf(error).isLastTry });
    throw rebuilt;
  }

  async #begin(step: Step, entry?: JournalEntry): Promise<Uint8Array | "slept"> {
    const { execution } = this.run.settings;
    if (execution.signal.aborted) throw this.run.end(execution.signal.reason);
    // The handler has ended while the sleep before this try was being checked.
    if (this.run.closed && step.tries.count) throw lateCall();
    if (!this.run.isHandingOver || step.mayBeInner) {
      const outcome = await this.#begun.add(this.#perform(step, entry));
      if (outcome !== "handing over") return outcome;
    }
    await this.#begun.ended();
    throw this.run.end(new Shutdown());
  }

  async #perform(step: Step, entry?: JournalEntry): Promise<Uint8Array | Interruption> {
    if (entry?.concurrent) step.overlap.concurrent = true;
    const remembered = await this.#claim(step, entry);
    if (remembered) return remembered;
    for (;;) {
      const tried = await this.#work(step).then(
        (value) => ({ value }),
        (thrown: unknown) => ({ thrown }),
      );
      if ("value" in tried) return this.#succeed(step, tried.value);
      const interruption = await (step.policy
        ? this.#pause(step, step.policy, tried.thrown)
        : this.#fail(step, tried.thrown));
      if (interruption) return interruption;
    }
  }

  /** Follows a failed try of a step that has a policy. Resolves to nothing if the next try uses the same claim. */
  async #pause(step: Step, policy: StepPolicy, thrown: unknown): Promise<Interruption | undefined> {
    const { run } = this;
    const { signal, job } = run.settings.execution;
    const error = unwrapShutdown(thrown);
    if (run.ended || signal.aborted) return this.#fail(step, thrown);
    if (error instanceof Shutdown) return "handing over";
    const isInPlace = step.overlap.concurrent || !!job.atMostOnceGraceMs || run.closed;
    const isSnooze = error instanceof Snooze;
    // A test that skips pauses would never reach the time for which the step is waiting.
    if (isSnooze && (!isInPlace || run.settings.skipsPauses)) throw run.end(error);
    const failure = failureOf(thrown);
    const pauseMs = isSnooze ? failure.retryAfterMs : step.tries.pauseMsAfter(failure, policy);
    if (pauseMs === undefined) return this.#fail(step, thrown, true);
    if (!isSnooze) {
      step.tries.add(pauseMs);
      const which = `try ${step.tries.count} of ${policy.maxAttempts} of the step "${step.name}"`;
      run.settings.onRetry?.(`${which} has failed, and the next follows in ${pauseMs} ms`, failure);
    }
    if (!isInPlace) {
      await this.#sleeping.add(this.#recordAndSleep(step, thrown, pauseMs));
      return "slept";
    }
    await run.pause(pauseMs);
    if (run.ended || signal.aborted) throw run.end(signal.reason);
    // The handler has ended without this step. Its entry stays pending, so a later run tries it again.
    if (run.closed) throw thrown;
    return run.isHandingOver ? "handing over" : undefined;
  }

  async #recordAndSleep(step: Step, thrown: unknown, pauseMs: number): Promise<void> {
    await this.#complete(step, { error: storeError(thrown, { pauseMs }) });
    await this.#sleep(step, pauseMs);
    this.#repeats.set(step.name, ++step.repeat);
  }

  async #succeed(step: Step, value: unknown): Promise<Uint8Array> {
    let result: Uint8Array;
    try {
      const stored = isUint8Array(value) ? Buffer.from(value).toString("base64") : value;
      result = encodeResult(stored, json(), MAX_STEP_BYTES).data;
    } catch (error) {
      (error as Error).message += ` (in the step "${step.name}"; after a replay, its result is null)`;
      await this.#complete(step, { error: storeError(error), resultLost: true });
      throw this.run.end(error);
    }
    await this.#complete(step, { result });
    return result;
  }

  /** Returns the step's result if the cluster has one. */
  async #claim(step: Step, entry?: JournalEntry): Promise<Uint8Array | undefined> {
    const { cluster, execution } = this.run.settings;
    const request = { ...this.#requestOf(step), executionId: execution.id, keepWhileUnfinished: true };
    try {
      const { claimed, completed, result } = await cluster.claim(request, execution.signal);
      if (!claimed && !completed) throw new KeyBusy(request.key);
      this.run.journal.onRecorded(entry);
      return completed ? result : undefined;
    } catch (error) {
      throw this.run.end(outcomeOfRefusal(error));
    }
  }

  async #work({ work }: Step): Promise<unknown> {
    if (this.run.closed || this.run.settings.execution.draining.aborted) return within(this, work);
    this.#earlier++;
    try {
      return await within(this, work);
    } finally {
      this.#earlier--;
    }
  }

  async #fail(step: Step, original: unknown, isLastTry?: true): Promise<never> {
    const { name, repeat, errors, overlap } = step;
    const { execution } = this.run.settings;
    const isSnooze = unwrapShutdown(original) instanceof Snooze;
    this.run.unhandled.hasCallSnoozed ||= isSnooze;
    if (this.run.ended || execution.signal.aborted || isSnooze) throw original;
    const stored = storeError(original, { isLastTry });
    await this.#complete(step, { error: stored });
    this.#repeats.set(name, repeat + 1);
    const error = rebuildError(stored, errors);
    if (isError(original)) error.stack = original.stack;
    this.run.unhandled.onStepFailed({ name, error, original, concurrent: overlap.concurrent, isLastTry });
    throw error;
  }

  /** A step is completed even if the handler was stopped, so that its work is not repeated. */
  async #complete(step: Step, outcome: { result?: Uint8Array; error?: StoredError; resultLost?: true }): Promise<void> {
    const { result, ...failure } = outcome;
    try {
      await this.run.settings.cluster.complete({ ...this.#requestOf(step, failure), result });
    } catch (error) {
      throw this.run.end(error);
    }
    if (!failure.error) this.run.settings.onAttemptsReset?.();
  }

  #requestOf({ name, repeat, overlap }: Step, failure = {}) {
    const { id, job, idempotencyKey, token } = this.run.settings.execution;
    const step = { executionId: id, repeat, ...overlap, ...failure };
    return { namespace: job.namespace, key: `${idempotencyKey}/step/${name}`, token, step };
  }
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
