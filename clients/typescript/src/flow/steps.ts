/** Runs the steps of one run, or answers them from the journal, by rules J3 to J6. */

import { isUint8Array } from "node:util/types";
import { isError, KeyBusy, PermanentError, Shutdown, Snooze, unwrapShutdown } from "../failures.js";
import { type JournalEntry, JournalEntryType, JournalOutcome } from "../gen/raftsched/v1/child_pb.js";
import { ResultEncoding } from "../gen/raftsched/v1/execution_pb.js";
import { type Decoder, decodeStored, encodeResult, json, MAX_SMALL_RESULT_BYTES, MAX_STEP_BYTES } from "../values.js";
import { isWithin, within } from "./nesting.js";
import type { Overlap } from "./overlaps.js";
import { checkName, outcomeOfRefusal, type Run } from "./run.js";
import { type ErrorClass, rebuildError, type StoredError, storeError } from "./step-errors.js";

export interface StepOptions<T> {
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
  /** Final once `#reach` has resolved. */
  repeat: number;
  readonly work: () => unknown;
  readonly errors: readonly ErrorClass[];
  readonly overlap: Overlap;
  readonly mayBeInner: boolean;
  /** Whether a step's function or a spawn's iterable has called it. */
  readonly nested: boolean;
}

export class Steps {
  /** The steps that the handler has called, until they have ended. */
  readonly called = new Pending();
  /** The steps that may still add an entry to the journal. */
  readonly unclaimed = new Pending();
  /** The steps that were allowed to begin, until their outcomes are stored. */
  readonly #begun = new Pending();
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

  async call<T>(name: string, work: () => unknown, { decode, errors }: StepOptions<T>): Promise<T> {
    const { run, mayBeInside: mayBeInner } = this;
    checkName("step", name);
    run.admit(mayBeInner);
    const nested = isWithin(this) || isWithin(run);
    if (nested && run.settings.strict) {
      const refused = `a strict handler cannot call the step "${name}" inside another step or a spawn`;
      const advice = "call it from the handler itself";
      throw run.end(new PermanentError(`${refused}, because a later run could skip it unnoticed: ${advice}`));
    }
    let answer: JournalEntry | undefined;
    const outcome = run.overlaps.during("step", name, async (overlap) => {
      const repeat = this.#repeats.get(name) ?? 0;
      const step = { name, repeat, work, errors: errors ?? [], overlap, mayBeInner, nested };
      const { entry, settled } = await this.unclaimed.add(this.#reach(step));
      answer = settled;
      return settled ? this.#recall(step, settled) : this.#begin(step, entry);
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

  /**
   * A handler that is not strict may have called the step again because it recognized the error's class. If this
   * process lacks that class, the call continues with the next of those tries.
   */
  async #reach(step: Step): ReturnType<Run["reach"]> {
    for (; ; step.repeat++) {
      const found = await this.run.reach({ type: JournalEntryType.STEP, name: step.name, repeat: step.repeat });
      // This run does not make the call that got this failure (rule J1).
      if (found.entry && this.run.journal.isInSettledCall(found.entry) && !this.run.overlaps.active.spawn) continue;
      const wasRetried = found.settled?.handled && !this.run.journal.newestSteps.get(step.name)?.handled;
      if (!wasRetried || this.run.settings.strict) return found;
      if (!rebuildError(found.settled?.error as StoredError, step.errors, false).lacksClass) return found;
    }
  }

  #recall({ name, repeat, errors, nested }: Step, { outcome, value, error, concurrent }: JournalEntry): Uint8Array {
    if (outcome === JournalOutcome.DONE) return value;
    if (outcome === JournalOutcome.RESULT_LOST) {
      throw this.run.end(new PermanentError(`the step "${name}" has taken effect, but ${error?.message}`));
    }
    const rebuilt = rebuildError(error as StoredError, errors, this.run.settings.strict);
    this.#repeats.set(name, repeat + 1);
    this.run.unhandled.onStepFailed({ ...rebuilt, name, concurrent, nested });
    throw rebuilt.error;
  }

  async #begin(step: Step, entry?: JournalEntry): Promise<Uint8Array> {
    const { signal, draining, job } = this.run.settings.execution;
    if (signal.aborted) throw this.run.end(signal.reason);
    // A run that starts at most once cannot move to another worker.
    if (draining.aborted && !step.mayBeInner && !job.atMostOnceGraceMs) {
      await this.#begun.ended();
      throw this.run.end(new Shutdown());
    }
    return this.#begun.add(this.#perform(step, entry));
  }

  async #perform(step: Step, entry?: JournalEntry): Promise<Uint8Array> {
    if (entry?.concurrent) step.overlap.concurrent = true;
    const remembered = await this.unclaimed.add(this.#claim(step, entry));
    if (remembered) return remembered;
    const value = await this.#work(step).catch((thrown) => this.#fail(step, thrown));
    let result: Uint8Array;
    try {
      const maxBytes = this.run.settings.allowsLargeSteps ? MAX_STEP_BYTES : MAX_SMALL_RESULT_BYTES;
      result = encodeResult(isUint8Array(value) ? Buffer.from(value).toString("base64") : value, json(), maxBytes).data;
    } catch (error) {
      (error as Error).message += ` (in the step "${step.name}"; after a replay, its result is null)`;
      if (this.run.settings.hasJournal) await this.#complete(step, { error: storeError(error), resultLost: true });
      else await this.#complete(step, { result: Buffer.from("null") });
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

  async #fail(step: Step, original: unknown): Promise<never> {
    const { name, repeat, errors, overlap, nested } = step;
    const { strict, hasJournal, execution } = this.run.settings;
    const isSnooze = unwrapShutdown(original) instanceof Snooze;
    this.run.unhandled.hasCallSnoozed ||= isSnooze;
    if (!hasJournal || this.run.ended || execution.signal.aborted || isSnooze) throw original;
    const stored = storeError(original);
    await this.#complete(step, { error: stored });
    this.#repeats.set(name, repeat + 1);
    const error = strict ? rebuildError(stored, errors, strict).error : original;
    if (strict && isError(original)) (error as Error).stack = original.stack;
    this.run.unhandled.onStepFailed({ name, error, original, concurrent: overlap.concurrent, nested });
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
  }

  #requestOf({ name, repeat, overlap, nested }: Step, failure = {}) {
    const { id, job, idempotencyKey, token } = this.run.settings.execution;
    const step = this.run.settings.hasJournal ? { executionId: id, repeat, nested, ...overlap, ...failure } : undefined;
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
